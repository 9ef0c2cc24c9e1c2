// The libraries and conversions of scripts. The first byte of an input selects a script, which gets the other
// bytes as its argument. A reply must be well-formed, and encoded data must decode again.
#include <iterator>
#include <string>
#include <vector>

#include "services/kv/redis/lua/sandbox.h"
#include "services/kv/redis/testing/test_node.h"
#include "tests/fuzz/fuzz.h"

namespace lamppost::fuzz {
namespace {

namespace redis = ::lamppost::kv::redis;

constexpr absl::string_view kFuzzedScripts[] = {
    R"(local text = cjson.encode(cjson.decode(ARGV[1]))
       return pcall(cjson.decode, text) and {cjson.decode(text)} or 'undecodable')",
    R"(local bytes = cmsgpack.pack(cmsgpack.unpack(ARGV[1]))
       return {cmsgpack.unpack(bytes)})",
    R"(local pattern, text = ARGV[1]:match('([^|]*)|(.*)')
       for _ in text:gmatch(pattern) do end
       return {{text:find(pattern, -5)}, text:gsub(pattern, text)})",
    R"(local format, bytes = ARGV[1]:match('([^|]*)|(.*)')
       return {struct.pack(format, struct.unpack(format, bytes)), struct.size(format)})",
    "return loadstring(ARGV[1])()"};

// Replies with every type that a command can use.
absl::Status ReplyWithAllTypes(redis::Request request, redis::Reply* reply) {
  reply->Array(7);
  reply->Map(1);
  reply->Bulk(request.back());
  reply->Double(1.5);
  reply->Set(1);
  reply->Integer(-1);
  reply->Verbatim(request[0]);
  reply->Error(request[0]);
  reply->Ok();
  reply->Null();
  reply->NullArray();
  return absl::OkStatus();
}

FUZZ_TARGET(redis_scripts) {
  Input input(BytesOf(data, size));
  const uint8_t choice = input.Byte() - '0';
  const std::vector<std::string> arguments = {std::string(input.rest())};
  redis::lua::Sandbox sandbox;
  size_t checks_left = SIZE_MAX;
  const auto check = [&](size_t) { return --checks_left > 0 ? absl::OkStatus() : absl::CancelledError(); };
  const redis::lua::Budget budget = {/*memory_bytes_max=*/size_t{1} << 20, check};
  const redis::lua::Sandbox::Script& script =
      *sandbox.Add(kFuzzedScripts[choice % std::size(kFuzzedScripts)], budget).value();
  std::string bytes;
  redis::Reply reply(&bytes, choice < 128 ? redis::Resp::k2 : redis::Resp::k3, /*bytes_max=*/size_t{1} << 20);
  checks_left = 20;
  const auto call = [](redis::Request request, redis::Reply* out) {
    return ReplyWithAllTypes(std::move(request), out);
  };
  if (!sandbox.Run(script, {{}, arguments, call, budget, &reply}).ok() || reply.IsTooLarge()) return;
  absl::string_view rest = bytes;
  FUZZ_CHECK(redis::SkipValue(&rest) && rest.empty(), "the result is not exactly one reply");
  FUZZ_CHECK(choice != 0 || bytes != "$11\r\nundecodable\r\n", "cjson cannot decode its own output");
}

}  // namespace
}  // namespace lamppost::fuzz
