// The library redis, and the conversions between replies and the values of Lua.

#include <algorithm>
#include <charconv>
#include <cstdlib>
#include <utility>

#include "absl/strings/str_format.h"
#include "absl/strings/strip.h"
#include "services/common/log.h"
#include "services/kv/redis/lua/interpreter.h"

namespace lamppost::kv::redis::lua {
namespace {

// Replaces the top of the stack by a table that has it in one field.
int WrapInField(lua_State* state, const char* name) {
  lua_createtable(state, 0, 1);
  lua_insert(state, -2);
  lua_setfield(state, -2, name);
  return 1;
}

int PushField(lua_State* state, const char* name, absl::string_view text) {
  PushBytes(state, text);
  return WrapInField(state, name);
}

int RaiseRedisError(lua_State* state, absl::string_view text) {
  PushField(state, "err", text);
  return lua_error(state);
}

// Removes one value from the front of *rest, and pushes it. REQUIRES: a Reply has written it.
void PushReply(lua_State* state, absl::string_view* rest) {
  luaL_checkstack(state, 4, "the reply is too deep");
  const char type = rest->front();
  const absl::string_view line = rest->substr(1, rest->find('\r') - 1);
  rest->remove_prefix(line.size() + 3);
  int64_t number = 0;
  std::from_chars(line.begin(), line.end(), number);
  if (type == '_') return lua_pushnil(state);
  if (type == ':') return lua_pushnumber(state, static_cast<double>(number));
  if (type == '+' || type == '-') {
    PushField(state, type == '+' ? "ok" : "err", line);
  } else if (type == ',') {
    lua_pushnumber(state, std::strtod(line.data(), nullptr));
    WrapInField(state, "double");
  } else if (number < 0) {
    lua_pushboolean(state, false);
  } else if (type == '$' || type == '=') {
    const absl::string_view bytes = std::exchange(*rest, rest->substr(number + 2)).substr(0, number);
    if (type == '$') return PushBytes(state, bytes);
    PushField(state, "string", bytes.substr(4));
    PushBytes(state, bytes.substr(0, 3));
    lua_setfield(state, -2, "format");
    WrapInField(state, "verbatim_string");
  } else {
    lua_createtable(state, type == '*' ? static_cast<int>(number) : 0, 0);
    for (int64_t i = 1; i <= number; ++i) {
      if (i % 64 == 0) Interpreter::Of(state).CheckLimits();
      type == '*' ? lua_pushnumber(state, static_cast<double>(i)) : PushReply(state, rest);
      type == '~' ? lua_pushboolean(state, true) : PushReply(state, rest);
      lua_rawset(state, -3);
    }
    if (type != '*') WrapInField(state, type == '~' ? "set" : "map");
  }
}

// Runs the command in the arguments, and leaves its reply in the buffer. Calls no function of Lua that can
// raise an error.
void RunCommand(lua_State* state) {
  Interpreter& interpreter = Interpreter::Of(state);
  interpreter.buffer().clear();
  Reply reply(&interpreter.buffer(), interpreter.context().version, interpreter.block_bytes_max());
  if (lua_gettop(state) == 0)
    return reply.Error("ERR Please specify at least one argument for this redis lib call");
  Request request;
  request.reserve(lua_gettop(state));
  size_t bytes = 0;
  for (int i = 1; i <= lua_gettop(state) && bytes <= interpreter.block_bytes_max(); ++i) {
    if (!lua_isstring(state, i))
      return reply.Error("ERR Lua redis lib command arguments must be strings or integers");
    request.push_back(lua_type(state, i) == LUA_TNUMBER ? absl::StrFormat("%.17g", lua_tonumber(state, i))
                                                        : std::string(CheckBytes(state, i)));
    bytes += request.back().size();
  }
  if (bytes <= interpreter.block_bytes_max())
    interpreter.Stop(interpreter.context().invocation->call(std::move(request), &reply));
  if (bytes > interpreter.block_bytes_max() || reply.IsTooLarge()) interpreter.StopForBlock();
}

template <bool kRaisesErrors>
int CallCommand(lua_State* state) {
  RunCommand(state);
  Interpreter::Of(state).CheckLimits();
  absl::string_view reply = Interpreter::Of(state).buffer();
  const bool is_error = reply.front() == '-';
  lua_settop(state, 0);
  PushReply(state, &reply);
  return kRaisesErrors && is_error ? lua_error(state) : 1;
}

bool HasOneString(lua_State* state) {
  return lua_gettop(state) == 1 && lua_type(state, 1) == LUA_TSTRING;
}

constexpr char kWrongArguments[] = "ERR wrong number or type of arguments";

// A text of one word gets the code ERR.
int ErrorReply(lua_State* state) {
  if (!HasOneString(state)) return PushField(state, "err", kWrongArguments);
  const absl::string_view text = absl::StripPrefix(lua_tostring(state, 1), "-");
  lua_pushstring(state, text.find(' ') == absl::string_view::npos ? "ERR " : "");
  PushBytes(state, text.substr(0, text.find_last_not_of("\r\n") + 1));
  lua_concat(state, 2);
  return WrapInField(state, "err");
}

int StatusReply(lua_State* state) {
  return HasOneString(state) ? WrapInField(state, "ok") : PushField(state, "err", kWrongArguments);
}

int HashString(lua_State* state) {
  if (lua_gettop(state) != 1) return RaiseRedisError(state, "ERR wrong number of arguments");
  const absl::string_view bytes = lua_isstring(state, 1) ? CheckBytes(state, 1) : "";
  std::string& digits = Interpreter::Of(state).buffer();
  digits = Sha1Hex(bytes);
  PushBytes(state, digits);
  return 1;
}

// The number and the size of the lines are limited, so that a script cannot fill the disk.
int WriteLog(lua_State* state) {
  constexpr int kLinesMax = 10;
  constexpr size_t kTextBytesMax = 1000;
  constexpr LogLevel kLevels[] = {LogLevel::kDebug, LogLevel::kDebug, LogLevel::kInfo, LogLevel::kWarn};
  if (lua_gettop(state) < 2) return RaiseRedisError(state, "ERR redis.log() requires two arguments or more.");
  if (!lua_isnumber(state, 1))
    return RaiseRedisError(state, "ERR First argument must be a number (log level).");
  const lua_Integer level = lua_tointeger(state, 1);
  if (level < 0 || level >= std::ssize(kLevels)) return RaiseRedisError(state, "ERR Invalid debug level.");
  Interpreter& interpreter = Interpreter::Of(state);
  if (interpreter.context().log_lines++ >= kLinesMax) return 0;
  std::string& text = interpreter.buffer();
  text.clear();
  for (int i = 2; i <= lua_gettop(state) && text.size() < kTextBytesMax; ++i) {
    if (i > 2) interpreter.Append(" ");
    if (lua_isstring(state, i))
      interpreter.Append(CheckBytes(state, i).substr(0, kTextBytesMax - text.size()));
  }
  Log(kLevels[level], "script log", {{"text", text}});
  return 0;
}

int SetProtocol(lua_State* state) {
  if (lua_gettop(state) != 1) return RaiseRedisError(state, "ERR redis.setresp() requires one argument.");
  const lua_Integer version = lua_tointeger(state, 1);
  if (version != 2 && version != 3) return RaiseRedisError(state, "ERR RESP version must be 2 or 3.");
  Interpreter::Of(state).context().version = static_cast<Resp>(version);
  return 0;
}

// All effects of a script replicate, whatever it asks for.
int AcceptReplication(lua_State* state) {
  lua_pushboolean(state, true);
  return 1;
}

// Converts the result of a script.
class ResultWriter {
 public:
  explicit ResultWriter(lua_State* state)
      : state_(state),
        interpreter_(Interpreter::Of(state)),
        reply_(*interpreter_.context().invocation->reply) {}

  // Writes and pops the top of the stack. Stops early if the reply is too large.
  void Value(int depth) {
    const int top = lua_gettop(state_);
    const int type = reply_.IsTooLarge() ? LUA_TNONE : lua_type(state_, top);
    if (type == LUA_TSTRING) {
      reply_.Bulk(CheckBytes(state_, top));
    } else if (type == LUA_TNUMBER) {
      reply_.Integer(Truncate(lua_tonumber(state_, top)));
    } else if (type == LUA_TBOOLEAN && interpreter_.context().version == Resp::k3) {
      reply_.Boolean(lua_toboolean(state_, top));
    } else if (type == LUA_TBOOLEAN && lua_toboolean(state_, top)) {
      reply_.Integer(1);
    } else if (type == LUA_TTABLE) {
      Table(depth + 1);
    } else if (type != LUA_TNONE) {
      reply_.Null();
    }
    lua_settop(state_, top - 1);
  }

 private:
  // Pushes the field of the table on top of the stack if it has this type.
  bool Take(const char* name, int type) {
    if (PushRawField(state_, name) == type) return true;
    lua_pop(state_, 1);
    return false;
  }

  absl::string_view OneLine() {
    std::string& line = interpreter_.buffer();
    line.assign(lua_tostring(state_, -1));
    std::ranges::replace_if(
        line, [](char byte) { return byte == '\r' || byte == '\n'; }, ' ');
    return line;
  }

  void Table(int depth) {
    constexpr int kDepthMax = 500;
    interpreter_.CheckLimits();
    if (depth > kDepthMax || !lua_checkstack(state_, 6)) return reply_.Error("ERR reached lua stack limit");
    if (Take("err", LUA_TSTRING)) return reply_.Error(absl::StripPrefix(OneLine(), "-"));
    if (Take("ok", LUA_TSTRING)) return reply_.Simple(OneLine());
    if (Take("double", LUA_TNUMBER)) return reply_.Double(lua_tonumber(state_, -1));
    if (Take("big_number", LUA_TSTRING)) return reply_.BigNumber(OneLine());
    if (Take("verbatim_string", LUA_TTABLE)) return Verbatim();
    if (Take("map", LUA_TTABLE)) return Entries(depth, /*is_map=*/true);
    if (Take("set", LUA_TTABLE)) return Entries(depth, /*is_map=*/false);
    int size = 0;
    for (; lua_rawgeti(state_, -1, size + 1), !lua_isnil(state_, -1); ++size) lua_pop(state_, 1);
    lua_pop(state_, 1);
    reply_.Array(size);
    for (int i = 1; i <= size; ++i) {
      lua_rawgeti(state_, -1, i);
      Value(depth);
    }
  }

  void Verbatim() {
    char format[] = "txt";
    if (Take("format", LUA_TSTRING)) {
      CheckBytes(state_, -1).copy(format, 3);
      lua_pop(state_, 1);
    }
    reply_.Verbatim(Take("string", LUA_TSTRING) ? CheckBytes(state_, -1) : "", {format, 3});
  }

  void Entries(int depth, bool is_map) {
    SortedEntries entries(state_);
    is_map ? reply_.Map(entries.size()) : reply_.Set(entries.size());
    while (entries.PushNext()) {
      Value(depth);
      is_map ? Value(depth) : lua_pop(state_, 1);
    }
  }

  lua_State* const state_;
  Interpreter& interpreter_;
  Reply& reply_;
};

}  // namespace

void ReplyWithValue(lua_State* state) {
  ResultWriter(state).Value(0);
}

void OpenRedis(lua_State* state) {
  static constexpr luaL_Reg kFunctions[] = {
      {"call", CallCommand<true>},     {"pcall", CallCommand<false>},
      {"error_reply", ErrorReply},     {"status_reply", StatusReply},
      {"sha1hex", HashString},         {"log", WriteLog},
      {"setresp", SetProtocol},        {"replicate_commands", AcceptReplication},
      {"set_repl", AcceptReplication}, {}};
  static constexpr std::pair<const char*, int> kNumbers[] = {
      {"LOG_DEBUG", 0},    {"LOG_VERBOSE", 1},
      {"LOG_NOTICE", 2},   {"LOG_WARNING", 3},
      {"REPL_NONE", 0},    {"REPL_AOF", 1},
      {"REPL_REPLICA", 2}, {"REPL_SLAVE", 2},
      {"REPL_ALL", 3},     {"REDIS_VERSION_NUM", kRedisVersionNumber}};
  luaL_register(state, nullptr, kFunctions);
  for (const auto& [name, number] : kNumbers) {
    lua_pushinteger(state, number);
    lua_setfield(state, -2, name);
  }
  PushBytes(state, kRedisVersion);
  lua_setfield(state, -2, "REDIS_VERSION");
}

}  // namespace lamppost::kv::redis::lua
