# The playground's sources avoid the parts of C++20 that Debian 12's Emscripten lacks. CI does not build the playground.
# shellcheck shell=bash
if project_files services/clock services/kv/core clients/diagram playground ':!*_test.cc' |
  xargs -0 -r grep -nIE 'std::(ranges::|bit_cast)|operator<=>'; then
  echo "./run playground cannot compile the lines above: use absl::c_any_of and the like, absl::bit_cast, or operator<"
  exit 1
fi
