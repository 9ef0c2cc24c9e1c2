// Replaces the functions of Lua's own libraries that could escape a limit, overflow (CVE-2025-46817), or keep
// state for the next script.

#include <climits>
#include <cmath>

#include "services/kv/redis/lua/interpreter.h"

namespace lamppost::kv::redis::lua {
namespace {

// Replaces a function of the table on top of the stack. The new one can end with CallOriginal.
void Wrap(lua_State* state, const char* name, lua_CFunction wrapper) {
  lua_getfield(state, -1, name);
  lua_pushcclosure(state, wrapper, 1);
  lua_setfield(state, -2, name);
}

int CallOriginal(lua_State* state) {
  return lua_tocfunction(state, lua_upvalueindex(1))(state);
}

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

// Lua would run the handler within the hook that has raised the error, where no further hook runs.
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

// The memory bounds all other repetitions.
int Repeat(lua_State* state) {
  if (!CheckBytes(state, 1).empty()) return CallOriginal(state);
  lua_pushliteral(state, "");
  return 1;
}

// A table with a few keys can have a length of billions, and a position can be as far below 1.
int ShiftElements(lua_State* state) {
  luaL_checktype(state, 1, LUA_TTABLE);
  const auto elements_max = static_cast<double>(Interpreter::Of(state).block_bytes_max() / sizeof(double));
  const int position = lua_isnumber(state, 2) ? static_cast<int>(lua_tointeger(state, 2)) : 1;
  const bool is_append = lua_gettop(state) == 2 && lua_toboolean(state, lua_upvalueindex(2));
  const auto length = static_cast<double>(lua_objlen(state, 1));
  if (length > elements_max || (!is_append && length - position > elements_max))
    return luaL_error(state, "too many elements to move");
  return CallOriginal(state);
}

// Each call of the function that compares passes the hook.
int SortList(lua_State* state) {
  if (lua_isnoneornil(state, 2)) {
    lua_settop(state, 1);
    lua_pushcfunction(state, [](lua_State* inner) {
      lua_pushboolean(inner, lua_lessthan(inner, 1, 2));
      return 1;
    });
  }
  return CallOriginal(state);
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
}

void OpenString(lua_State* state) {
  lua_pushnil(state);
  lua_setfield(state, -2, "dump");
  Wrap(state, "rep", Repeat);
  OpenPatterns(state);
}

void OpenTable(lua_State* state) {
  Wrap(state, "sort", SortList);
  for (const bool inserts : {true, false}) {
    const char* const name = inserts ? "insert" : "remove";
    lua_getfield(state, -1, name);
    lua_pushboolean(state, inserts);
    lua_pushcclosure(state, ShiftElements, 2);
    lua_setfield(state, -2, name);
  }
}

}  // namespace lamppost::kv::redis::lua
