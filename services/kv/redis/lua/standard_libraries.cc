// Replaces the functions of Lua's own libraries that could escape a limit, overflow (CVE-2025-46817), or keep
// state for the next script.

#include <algorithm>
#include <climits>
#include <cmath>

#include "services/kv/redis/lua/interpreter.h"

namespace lamppost::kv::redis::lua {
namespace {

// As in Redis 7, the error of a command arrives as its text.
int ProtectedCall(lua_State* state) {
  luaL_checkany(state, 1);
  const bool is_ok = lua_pcall(state, lua_gettop(state) - 1, LUA_MULTRET, 0) == 0;
  Interpreter::Of(state).CheckLimits();
  if (!is_ok && lua_istable(state, -1))
    lua_remove(state, PushRawField(state, "err") == LUA_TSTRING ? -2 : -1);
  luaL_checkstack(state, 1, "too many results");
  lua_pushboolean(state, is_ok);
  lua_insert(state, 1);
  return lua_gettop(state);
}

// Lua would run the handler within the hook that has raised the error, where no further hook runs. After a
// stack overflow, a handler could also make LuaJIT shrink the stack that it is using (LuaJIT's issue 1471).
int ProtectedCallWithHandler(lua_State* state) {
  luaL_checkany(state, 2);
  lua_settop(state, 2);
  lua_insert(state, 1);
  const bool is_ok = lua_pcall(state, 0, LUA_MULTRET, 0) == 0;
  Interpreter::Of(state).CheckLimits();
  if (is_ok) {
    lua_remove(state, 1);
  } else {
    lua_pcall(state, 1, 1, 0);
    Interpreter::Of(state).CheckLimits();
  }
  lua_pushboolean(state, is_ok);
  lua_insert(state, 1);
  return lua_gettop(state);
}

int LoadString(lua_State* state) {
  const absl::string_view source = CheckBytes(state, 1);
  luaL_argcheck(state, source.size() <= Sandbox::kSourceBytesMax, 1, "too long");
  if (Interpreter::Of(state).Load(source, luaL_optstring(state, 2, source.data())) == 0) return 1;
  lua_pushnil(state);
  lua_insert(state, -2);
  return 2;
}

int UnpackList(lua_State* state) {
  luaL_checktype(state, 1, LUA_TTABLE);
  const int64_t first = luaL_optint(state, 2, 1);
  const int64_t last = luaL_optint(state, 3, static_cast<int>(lua_objlen(state, 1)));
  if (first > last) return 0;
  if (last - first >= LUAI_MAXCSTACK || !lua_checkstack(state, static_cast<int>(last - first + 1)))
    return luaL_error(state, "too many results to unpack");
  for (int64_t i = first; i <= last; ++i) lua_rawgeti(state, 1, static_cast<int>(i));
  return static_cast<int>(last - first + 1);
}

// Ignores the options that configure the collector.
int CollectGarbage(lua_State* state) {
  const absl::string_view option = luaL_optstring(state, 1, "collect");
  if (option == "collect") lua_gc(state, LUA_GCCOLLECT, 0);
  lua_pushnumber(state, option == "count" ? lua_gc(state, LUA_GCCOUNT, 0) : 0);
  return 1;
}

int RandomNumber(lua_State* state) {
  const double fraction = std::uniform_real_distribution<double>()(Interpreter::Of(state).context().random);
  const int arguments = lua_gettop(state);
  if (arguments > 2) return luaL_error(state, "wrong number of arguments");
  const double least = arguments == 2 ? luaL_checkint(state, 1) : 1;
  const double most = arguments > 0 ? luaL_checkint(state, arguments) : 1;
  luaL_argcheck(state, least <= most, arguments, "interval is empty");
  lua_pushnumber(state, arguments == 0 ? fraction : std::floor(fraction * (most - least + 1)) + least);
  return 1;
}

int SeedRandom(lua_State* state) {
  Interpreter::Of(state).context().random.seed(static_cast<uint32_t>(luaL_checkint(state, 1)));
  return 0;
}

int Repeat(lua_State* state) {
  Interpreter& interpreter = Interpreter::Of(state);
  const absl::string_view part = CheckBytes(state, 1);
  const size_t size = part.size() * std::max(luaL_checkint(state, 2), 0);
  std::string& text = interpreter.buffer();
  text.assign(part.data(), std::min(part.size(), size));
  while (text.size() < size) interpreter.Append(absl::string_view(text).substr(0, size - text.size()));
  PushBytes(state, text);
  return 1;
}

// Returns the length of the first argument. A table with a few keys can have a length of billions.
int CheckListLength(lua_State* state) {
  luaL_checktype(state, 1, LUA_TTABLE);
  const size_t length = lua_objlen(state, 1);
  luaL_argcheck(state, length < INT_MAX / 2, 1, "too long");
  return static_cast<int>(length);
}

void CopyElement(lua_State* state, int from, int to) {
  if (to % 64 == 0) Interpreter::Of(state).CheckLimits();
  lua_rawgeti(state, 1, from);
  lua_rawseti(state, 1, to);
}

int InsertElement(lua_State* state) {
  const int end = CheckListLength(state) + 1;
  const int arguments = lua_gettop(state);
  if (arguments != 2 && arguments != 3) return luaL_error(state, "wrong number of arguments to 'insert'");
  const int position = arguments == 3 ? luaL_checkint(state, 2) : end;
  for (int i = end; i > position; --i) CopyElement(state, i - 1, i);
  lua_rawseti(state, 1, position);
  return 0;
}

int RemoveElement(lua_State* state) {
  const int last = CheckListLength(state);
  const int position = luaL_optint(state, 2, last);
  if (position < 1 || position > last) return 0;
  lua_rawgeti(state, 1, position);
  for (int i = position; i <= last; ++i) CopyElement(state, i + 1, i);
  return 1;
}

// Each call of the function that compares passes the hook. The upvalue is Lua's own table.sort.
int SortList(lua_State* state) {
  CheckListLength(state);
  if (lua_isnoneornil(state, 2)) {
    lua_settop(state, 1);
    lua_pushcfunction(state, [](lua_State* inner) {
      lua_pushboolean(inner, lua_lessthan(inner, 1, 2));
      return 1;
    });
  }
  luaL_checktype(state, 2, LUA_TFUNCTION);
  lua_pushvalue(state, lua_upvalueindex(1));
  lua_insert(state, 1);
  lua_call(state, lua_gettop(state) - 1, 0);
  return 0;
}

}  // namespace

void OpenBase(lua_State* state) {
  static constexpr luaL_Reg kFunctions[] = {{"collectgarbage", CollectGarbage},
                                            {"loadstring", LoadString},
                                            {"pcall", ProtectedCall},
                                            {"unpack", UnpackList},
                                            {"xpcall", ProtectedCallWithHandler},
                                            {}};
  luaL_register(state, nullptr, kFunctions);
}

void OpenMath(lua_State* state) {
  static constexpr luaL_Reg kFunctions[] = {{"random", RandomNumber}, {"randomseed", SeedRandom}, {}};
  luaL_register(state, nullptr, kFunctions);
  lua_getfield(state, -1, "fmod");
  lua_setfield(state, -2, "mod");  // LuaJIT lacks this older name.
}

void OpenString(lua_State* state) {
  lua_pushnil(state);
  lua_setfield(state, -2, "dump");
  lua_pushcfunction(state, Repeat);
  lua_setfield(state, -2, "rep");
  OpenPatterns(state);
}

void OpenTable(lua_State* state) {
  static constexpr luaL_Reg kFunctions[] = {{"insert", InsertElement}, {"remove", RemoveElement}, {}};
  luaL_register(state, nullptr, kFunctions);
  lua_getfield(state, -1, "sort");
  lua_pushcclosure(state, SortList, 1);
  lua_setfield(state, -2, "sort");
  lua_pushnil(state);
  lua_setfield(state, -2, "move");  // Only LuaJIT has it.
}

}  // namespace lamppost::kv::redis::lua
