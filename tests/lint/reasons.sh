# errors.proto explains exactly the reasons that services/common/reasons.h lists for servers.
# shellcheck shell=bash
of_servers=$(sed -n '/^\/\/ Servers return/,/^$/s/.*= "\(.*\)";/\1/p' services/common/reasons.h | sort)
explained=$(sed -n 's/^  ERROR_REASON_\(.*\) = [1-9].*/\1/p' proto/lamppost/error/v1/errors.proto | sort)
if ! diff <(echo "$of_servers") <(echo "$explained"); then
  echo "the reasons with < are missing in errors.proto, and those with > in the first list of reasons.h"
  exit 1
fi

# The handlers of calls, and the comments of public protos, name no reason of the second list.
others=$(sed -n '/^\/\/ No server returns/,/^$/s/.* char \(.*\)\[\] = "\(.*\)";/reasons::\1\n\2/p' \
  services/common/reasons.h)
if grep -rnwF --exclude='*_test.cc' --exclude=replication_service.proto -e "$others" \
  services/kv/server/{calls,admin} services/rpc/core/call_errors.h proto/lamppost/{kv,rpc}/v1; then
  echo "servers return the reasons above: move them to the first list of reasons.h, and explain them in errors.proto"
  exit 1
fi
