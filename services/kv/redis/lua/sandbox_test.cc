// The known attacks on Lua, and the differences between Lua 5.1 and LuaJIT that the sandbox hides. The
// attacks are those behind Debian's patches of Lua, Redis's patches and advisories, and the fixes of LuaJIT.
#include "services/kv/redis/lua/sandbox.h"

#include <pthread.h>

#include <cstdlib>
#include <string>

#include "absl/strings/str_cat.h"
#include "gmock/gmock.h"
#include "gtest/gtest.h"

namespace lamppost::kv::redis::lua {
namespace {

using ::testing::AnyOf;
using ::testing::HasSubstr;

constexpr char kOne[] = ":1\r\n";

std::string Bulk(absl::string_view text) {
  return absl::StrCat("$", text.size(), "\r\n", text, "\r\n");
}

// Returns the reply, or the message of a limit or of the parser. Each command fails.
std::string EvalIn(Sandbox* sandbox, absl::string_view source, size_t checks_max = SIZE_MAX,
                   size_t memory_bytes_max = size_t{16} << 20) {
  const auto check = [&](size_t) {
    return --checks_max > 0 ? absl::OkStatus() : absl::CancelledError("has no effect");
  };
  const Budget budget = {memory_bytes_max, check};
  const absl::StatusOr<const Sandbox::Script*> script = sandbox->Add(source, budget);
  if (!script.ok()) return std::string(script.status().message());
  std::string bytes;
  Reply reply(&bytes, Resp::k2, /*bytes_max=*/size_t{1} << 20);
  const auto call = [](Request, Reply* out) {
    out->Error("ERR failed");
    return absl::OkStatus();
  };
  const absl::Status status = sandbox->Run(**script, {{}, {}, call, budget, &reply});
  return status.ok() ? bytes : std::string(status.message());
}

// Returns a list such as "p0,p1,p2".
std::string Names(int count) {
  std::string names = "p0";
  for (int i = 1; i < count; ++i) absl::StrAppend(&names, ",p", i);
  return names;
}

class SandboxTest : public ::testing::Test {
 protected:
  void TearDown() override { EXPECT_EQ(Eval("collectgarbage() return 1"), kOne); }

  std::string Eval(absl::string_view source) { return EvalIn(&sandbox_, source); }
  void ExpectError(absl::string_view source, const char* text) {
    EXPECT_THAT(Eval(source), HasSubstr(text)) << source;
  }

  Sandbox sandbox_;
};

// CVE-2014-5461. The collections shrink Lua's stack.
TEST_F(SandboxTest, MissingArgumentsOfAVariadicFunctionFitOnTheStack) {
  for (int count = 190; count > 0; --count) {
    for (const char* body : {"local rest = ...", ""}) {
      EXPECT_EQ(Eval(absl::StrCat("local function f(", Names(count), ", ...) ", body,
                                  " end for i = 1, 8 do collectgarbage() end f() return 1")),
                kOne);
    }
  }
}

// CVE-2015-4335.
TEST_F(SandboxTest, RejectsBytecode) {
  for (const char* start : {"\033LuaQ", "\033LJ\2", "#\n\033LJ\2"}) {
    ExpectError(start, "unexpected symbol");
    ExpectError(absl::StrCat("assert(loadstring([[", start, "]]))"), "unexpected symbol");
  }
  EXPECT_EQ(Eval("return string.dump == nil"), kOne);
}

// CVE-2015-8080, CVE-2018-11219 and CVE-2020-14147.
TEST_F(SandboxTest, StructChecksSizesAndOffsets) {
  ExpectError("struct.pack('>I2147483648', 1)", "size overflow");
  ExpectError("struct.pack('I4294967297', 1)", "size overflow");
  ExpectError("struct.pack('I33', 1)", "not from 1 to 32");
  ExpectError("struct.unpack('b', 'a', 0)", "offset must be");
  ExpectError("struct.unpack('i', 'abcd', 2^31 - 1)", "too short");
  ExpectError("struct.unpack('bc0', '\\255')", "too short");
  ExpectError("struct.unpack('c0', '1')", "needs a previous size");
  ExpectError("struct.unpack(('b'):rep(1e4), ('a'):rep(1e4))", "too many results");
}

// CVE-2018-11218 and CVE-2021-32626.
TEST_F(SandboxTest, ManyOrDeepValuesFitOnTheStack) {
  EXPECT_EQ(Eval("return #cmsgpack.pack(unpack({}, 1, 7900))"), ":7900\r\n");
  ExpectError("cmsgpack.unpack(('\\1'):rep(1e5))", "Too many");
  ExpectError("cmsgpack.unpack(('\\145'):rep(1e5))", "too deep");
  // AddressSanitizer enlarges the frames, so the sandbox's limit of the stack can apply first.
  ExpectError("cjson.decode(('['):rep(1e5))", std::getenv("ASAN_OPTIONS") ? "nest" : "too many nested");
  ExpectError("local t = {} t.t = t cjson.encode(t)", "excessive nesting");
  ExpectError("local t = {} t[1] = t return t", "stack limit");
  ExpectError("local t = {} t.map = {t} return t", "stack limit");
  ExpectError("redis.call(('a'):rep(7900):byte(1, -1))", "ERR failed");
}

// CVE-2022-0543 needs package, and CVE-2024-46981 a finalizer, which only newproxy can create.
// CVE-2025-49844 needs load, whose reader can start the garbage collector within the parser.
TEST_F(SandboxTest, HasNoWayOut) {
  for (const char* name : {"package", "require", "module", "os", "io", "debug", "load", "getfenv", "setfenv",
                           "newproxy", "coroutine", "jit", "ffi"})
    ExpectError(absl::StrCat("return ", name), "nonexistent global");
}

// CVE-2022-24735, CVE-2022-24736 and CVE-2025-46818.
TEST_F(SandboxTest, AScriptCannotChangeTheNextOne) {
  for (const char* attack : {"redis = nil", "redis.call = nil", "getmetatable('').__index = {}",
                             "setmetatable(_G, nil)", "setmetatable(1, {})", "setmetatable(cjson.null, {})"})
    ExpectError(attack, "-ERR");
  EXPECT_EQ(Eval("rawset(string, 'len', error) rawset(_G, 'KEYS', 1) return 1"), kOne);
  EXPECT_EQ(Eval("return ('a'):len() + #KEYS"), kOne);
}

// CVE-2022-24834 needs strings of gigabytes.
TEST_F(SandboxTest, SizesOfStringsCannotOverflow) {
  for (const char* attack : {"cjson.encode(t)", "cmsgpack.pack(t)", "table.concat(t)", "s:rep(2^31 - 1)",
                             "s:gsub('.', s)", "string.format(('%s'):rep(#t), unpack(t))"}) {
    ExpectError(absl::StrCat("local s, t = ('a'):rep(1e6), {} for i = 1, 5000 do t[i] = s end ", attack),
                "bytes of memory");
  }
  ExpectError(R"(cmsgpack.unpack('\219\255\255\255\255'))", "Missing bytes");
}

// CVE-2024-31449 and CVE-2025-46817.
TEST_F(SandboxTest, ExtremeIntegersCannotOverflow) {
  EXPECT_EQ(Eval("return bit.tohex(255, -2^31)"), Bulk("000000FF"));
  for (const char* range : {"0, 2^31 - 1", "-2^31, 2^31 - 1", "-2^31, 0"})
    ExpectError(absl::StrCat("unpack({1}, ", range, ")"), "too many results");
  for (const char* index : {"-2^31", "2^31 - 1"})
    EXPECT_EQ(Eval(absl::StrCat("local i = ", index, " return unpack({0, [i] = 1}, i, i)")), kOne);
}

// CVE-2025-46819 needs a delimiter of a gigabyte.
TEST_F(SandboxTest, TheParserHasLimits) {
  EXPECT_EQ(Eval("local s = ('='):rep(5e5) return #loadstring('return [' .. s .. '[a]' .. s .. ']')()"),
            kOne);
  ExpectError("loadstring('return [' .. ('='):rep(2^20))", "too long");
  ExpectError("assert(loadstring('return ' .. ('('):rep(1e5)))", "too many syntax levels");
  for (const char* cut : {"return [=[a]", "--[[", "return 'a", "return 'a\\"}) ExpectError(cut, "unfinished");
}

TEST_F(SandboxTest, NumbersCannotLoadFfi) {
  for (const char* number : {"1LL", "0xaull", "1i", "1.I", ".5i", "1e+5i", "'a'..1ll", "--'\r1LL",
                             "[[']], 1LL", "--[=[]]']=]1LL", "'\\\\', 1LL"})
    ExpectError(absl::StrCat("return ", number), "malformed number");
  ExpectError("#'\nreturn 1LL", "unexpected symbol");
  EXPECT_EQ(Eval("local a1 = {i = '1LL'} return a1.i .. [[1i]] -- 1LL"), Bulk("1LL1i"));
}

TEST_F(SandboxTest, RecursionFitsOnTheSmallestStackOfAThread) {
  const auto recurse = [](void* sandbox) -> void* {
    for (const char* body : {"f()", "('a'):gsub('a', f)", "('a'):gsub('a', t)", "table.sort({1, 2}, f)",
                             "error(select(2, pcall(f)), 0)", "tostring(t)", "local a = t .. t"}) {
      const std::string source =
          absl::StrCat("local t local function f() ", body,
                       " end t = setmetatable({}, {__index = f, __tostring = f, __concat = f}) f()");
      EXPECT_THAT(EvalIn(static_cast<Sandbox*>(sandbox), source),
                  AnyOf(HasSubstr("stack overflow"), HasSubstr("too deeply")));
    }
    return nullptr;
  };
  pthread_attr_t attributes;
  pthread_attr_init(&attributes);
  pthread_attr_setstacksize(&attributes, size_t{2} << 20);
  pthread_t thread;
  ASSERT_EQ(pthread_create(&thread, &attributes, recurse, &sandbox_), 0);
  pthread_join(thread, nullptr);
  pthread_attr_destroy(&attributes);
}

// LuaJIT's issues 1152 and 1471. Each number of variables leaves another number of free slots on the stack.
TEST_F(SandboxTest, HandlesErrorsAfterAStackOverflow) {
  for (int count = 1; count <= 40; ++count) {
    const std::string locals = absl::StrCat(" local ", Names(count), " ");
    ExpectError(absl::StrCat(locals, "local function f(...) f(select(2, ...)) end ",
                             "xpcall(f, function() pcall(error)", locals, "f() end) f()"),
                "stack overflow");
  }
}

TEST_F(SandboxTest, EveryLoopEnds) {
  for (const char* loop :
       {"while true do end", "for i = 1, 1e18 do end", "local function f() return f() end f()",
        "while true do pcall(tostring, setmetatable({}, {__tostring = tostring})) end",
        "local function f() xpcall(f, f) end while true do f() end", "table.insert({}, -2^31, 1)",
        "string.find(('a'):rep(100), ('a*'):rep(40) .. 'b')",
        // Redis hashes all bytes of a string. Lua 5.1 skips some, so these strings collide.
        "local s, t = ('a'):rep(999), {} for i = 1e6, 1e9 do t[i] = s .. i .. 'a' end"})
    EXPECT_THAT(EvalIn(&sandbox_, loop, /*checks_max=*/20), HasSubstr("has no effect")) << loop;
}

TEST_F(SandboxTest, MemoryCanEndAnywhere) {
  for (size_t bytes = 0; bytes < 40'000; bytes += 97) {
    Sandbox small;
    EXPECT_THAT(EvalIn(&small, R"(local function f(t, ...)
                                    pcall(loadstring('error({' .. #t .. '})'))
                                    f({cjson.decode(cjson.encode({a = t})), function() return t end}, 1, ...)
                                  end
                                  while true do KEYS[#KEYS + 1] = {pcall(f, {})} end)",
                       SIZE_MAX, bytes),
                HasSubstr("bytes of memory"));
  }
}

TEST_F(SandboxTest, StringsHaveTheEscapesOfRedis) {
  EXPECT_EQ(Eval(R"(return '\.\x41\z \u{41}\65\\.\'\n' .. [[\.]])"), Bulk(".x41z u{41}A\\.'\n\\."));
}

TEST_F(SandboxTest, TheErrorOfACommandNamesItsLine) {
  ExpectError("local function f()\n return redis.call('get')\n end\n return f()", "on @user_script:2.");
}

TEST_F(SandboxTest, EqualTablesHaveEqualEncodings) {
  EXPECT_EQ(Eval("return cjson.encode({d = 1, b = {y = 2, x = 3}, c = 4, a = 5, [10] = 6, [9] = 7})"),
            Bulk(R"({"9":7,"10":6,"a":5,"b":{"x":3,"y":2},"c":4,"d":1})"));
  EXPECT_EQ(Eval("return cmsgpack.pack({d = 4, b = 2, c = 3, a = 1})"),
            Bulk("\204\241a\1\241b\2\241c\3\241d\4"));
}

}  // namespace
}  // namespace lamppost::kv::redis::lua
