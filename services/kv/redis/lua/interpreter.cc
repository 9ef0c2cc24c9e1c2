#include "services/kv/redis/lua/interpreter.h"

#include <algorithm>
#include <cmath>
#include <tuple>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "services/common/check.h"
#include "services/common/host.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/redis/lua/source.h"

namespace lamppost::kv::redis::lua {
namespace {

// Keys of the registry. Each compiled script is there under its SHA-1.
constexpr char kGlobals[] = "globals";  // The table behind the scripts' environment.
constexpr char kProxies[] = "proxies";  // A list of all tables that scripts share.

// A larger heap, or a larger block in it, is not kept for the next script.
constexpr size_t kKeptHeapBytesMax = size_t{24} << 20;
constexpr size_t kKeptBlockBytesMax = size_t{1} << 20;

// As in Redis. Lua computes some sizes in 32 bits.
constexpr size_t kBlockBytesMax = size_t{512} << 20;

// Half of the stack that glibc gives a thread if ulimit sets no size. The rest is for the parser, the
// libraries and the commands, which limit their own depth.
constexpr size_t kStackBytesMax = size_t{1} << 20;

uintptr_t StackAddress() {
  return reinterpret_cast<uintptr_t>(__builtin_frame_address(0));
}

int RejectWrite(lua_State* state) {
  return luaL_error(state, "Attempt to modify a readonly table");
}

int RejectUnknownGlobal(lua_State* state) {
  return luaL_error(state, "Script attempted to access nonexistent global variable '%s'",
                    luaL_checkstring(state, 2));
}

// Gives the value below the top of the stack a hidden metatable with the top as __index, and pops the latter.
void SetIndex(lua_State* state) {
  lua_createtable(state, 0, 3);
  lua_insert(state, -2);
  lua_setfield(state, -2, "__index");
  lua_pushcfunction(state, RejectWrite);
  lua_setfield(state, -2, "__newindex");
  lua_pushboolean(state, false);
  lua_setfield(state, -2, "__metatable");
  lua_setmetatable(state, -2);
}

// Replaces the table on top of the stack by an empty one that forwards reads to it.
void ReplaceByProxy(lua_State* state) {
  lua_newtable(state);
  lua_insert(state, -2);
  SetIndex(state);
  lua_getfield(state, LUA_REGISTRYINDEX, kProxies);
  lua_pushvalue(state, -2);
  lua_rawseti(state, -2, static_cast<int>(lua_objlen(state, -2)) + 1);
  lua_pop(state, 1);
}

void SetGlobalList(lua_State* state, const char* name, absl::Span<const std::string> strings) {
  lua_getfield(state, LUA_REGISTRYINDEX, kGlobals);
  lua_pushstring(state, name);
  lua_createtable(state, static_cast<int>(strings.size()), 0);
  for (size_t i = 0; i < strings.size(); ++i) {
    if (i % 64 == 63) Interpreter::Of(state).CheckLimits();  // Lua's hashes of long strings can collide.
    PushBytes(state, strings[i]);
    lua_rawseti(state, -2, static_cast<int>(i) + 1);
  }
  lua_rawset(state, -3);
  lua_pop(state, 1);
}

// The error handler of a script. Returns the text of the reply. Its upvalue is the script's SHA-1.
int DescribeError(lua_State* state) {
  lua_settop(state, 1);
  if (lua_isstring(state, 1)) {
    lua_pushfstring(state, "ERR %s", lua_tostring(state, 1));
  } else if (!lua_istable(state, 1) || PushRawField(state, "err") != LUA_TSTRING) {
    lua_pushstring(state, lua_isnil(state, 1) ? "ERR nil" : "ERR unknown error");
  }
  lua_Debug frame;
  for (int level = 1; lua_getstack(state, level, &frame) != 0 && level <= 2; ++level) {
    lua_getinfo(state, "Sl", &frame);
    if (frame.currentline <= 0) continue;
    lua_pushfstring(state, "%s script: %s, on %s:%d.", lua_tostring(state, -1),
                    lua_tostring(state, lua_upvalueindex(1)), frame.source, frame.currentline);
    break;
  }
  return 1;
}

}  // namespace

int64_t ArrayLength(lua_State* state, int64_t* count) {
  int64_t length = 0;
  *count = 0;
  for (lua_pushnil(state); lua_next(state, -2) != 0; lua_pop(state, 1), ++*count) {
    const double key = lua_type(state, -2) == LUA_TNUMBER ? lua_tonumber(state, -2) : 0;
    const bool is_index = key >= 1 && key <= INT32_MAX && key == std::floor(key);
    length = is_index && length >= 0 ? std::max(length, static_cast<int64_t>(key)) : -1;
  }
  return length;
}

struct SortedEntries::Key {
  int rank;  // Of its type.
  double number;
  absl::string_view text;
  int index;  // In the list of keys.
};

SortedEntries::SortedEntries(lua_State* state) : state_(state), table_(lua_gettop(state)) {
  luaL_checkstack(state, 6, "excessive nesting");
  lua_newtable(state);
  for (lua_pushnil(state); lua_next(state, table_) != 0; lua_pop(state, 1)) {
    lua_pushvalue(state, -2);
    lua_rawseti(state, table_ + 1, ++size_);
  }
  keys_ = static_cast<Key*>(lua_newuserdata(state, size_ * sizeof(Key)));
  for (int i = 1; i <= size_; ++i, lua_pop(state, 1)) {
    lua_rawgeti(state, table_ + 1, i);
    keys_[i - 1] = {2 + lua_toboolean(state, -1), 0, "", i};
    if (lua_type(state, -1) == LUA_TNUMBER) keys_[i - 1] = {0, lua_tonumber(state, -1), "", i};
    if (lua_type(state, -1) == LUA_TSTRING) keys_[i - 1] = {1, 0, CheckBytes(state, -1), i};
  }
  size_t comparisons = 0;
  std::sort(keys_, keys_ + size_, [&](const Key& a, const Key& b) {
    if (++comparisons % 64 == 0) Interpreter::Of(state).CheckLimits();
    return std::tie(a.rank, a.number, a.text) < std::tie(b.rank, b.number, b.text);
  });
}

bool SortedEntries::PushNext() {
  if (next_ == size_) {
    lua_settop(state_, table_);
    return false;
  }
  if (next_ % 64 == 63) Interpreter::Of(state_).CheckLimits();
  const int index = keys_[next_++].index;
  lua_rawgeti(state_, table_ + 1, index);
  lua_rawget(state_, table_);
  lua_rawgeti(state_, table_ + 1, index);
  return true;
}

// Allocate passes each request to Lua's own allocator, because LuaJIT cannot use the high addresses that
// malloc returns on Arm.
Interpreter::Interpreter() : state_(luaL_newstate()) {
  LAMPPOST_CHECK(state_ != nullptr, "Lua starts");
  heap_bytes_ = 1024 * lua_gc(state_, LUA_GCCOUNT, 0) + lua_gc(state_, LUA_GCCOUNTB, 0);
  original_allocate_ = lua_getallocf(state_, &original_heap_);
  lua_setallocf(state_, Allocate, this);
  LAMPPOST_CHECK(Protect(nullptr, [this] { Open(); }).ok(), "Lua opens its libraries");
  SetHook();
}

Interpreter::~Interpreter() {
  lua_setallocf(state_, original_allocate_, original_heap_);  // Otherwise LuaJIT would not release its heap.
  lua_close(state_);
}

Interpreter& Interpreter::Of(lua_State* state) {
  void* self = nullptr;
  lua_getallocf(state, &self);
  return *static_cast<Interpreter*>(self);
}

// Only the listed globals stay. Lua's other libraries, such as os, package, debug and jit, are never opened.
void Interpreter::Open() {
  struct Library {
    const char* name;
    lua_CFunction open_original;
    void (*open)(lua_State*);
  };
  static constexpr Library kLibraries[] = {
      {"math", luaopen_math, OpenMath},       {"string", luaopen_string, OpenString},
      {"table", luaopen_table, OpenTable},    {"bit", nullptr, OpenBit},
      {"struct", nullptr, OpenStruct},        {"cjson", nullptr, OpenJson},
      {"cmsgpack", nullptr, OpenMessagePack}, {"redis", nullptr, OpenRedis}};
  lua_newtable(state_);
  lua_setfield(state_, LUA_REGISTRYINDEX, kProxies);
  lua_pushcfunction(state_, luaopen_base);
  lua_call(state_, 0, 0);
  lua_newtable(state_);
  for (const char* name :
       {"_VERSION", "assert", "error", "gcinfo", "getmetatable", "ipairs", "next", "pairs", "rawequal",
        "rawget", "rawset", "select", "setmetatable", "tonumber", "tostring", "type"}) {
    lua_getglobal(state_, name);
    lua_setfield(state_, -2, name);
  }
  OpenBase(state_);
  for (const Library& library : kLibraries) {
    if (library.open_original == nullptr) {
      lua_newtable(state_);
    } else {
      lua_pushcfunction(state_, library.open_original);
      lua_call(state_, 0, 1);
    }
    library.open(state_);
    ReplaceByProxy(state_);
    lua_setfield(state_, -2, library.name);
  }
  lua_pushliteral(state_, "");
  lua_getfield(state_, -2, "string");
  SetIndex(state_);
  lua_pop(state_, 1);

  lua_pushvalue(state_, -1);
  lua_setfield(state_, LUA_REGISTRYINDEX, kGlobals);
  lua_pushvalue(state_, -1);
  ReplaceByProxy(state_);
  lua_pushvalue(state_, -1);
  lua_setfield(state_, -3, "_G");
  lua_replace(state_, LUA_GLOBALSINDEX);
  lua_pushcfunction(state_, RejectUnknownGlobal);
  SetIndex(state_);
}

// rawset and table.insert ignore metatables.
bool Interpreter::AreProxiesEmpty() {
  lua_getfield(state_, LUA_REGISTRYINDEX, kProxies);
  for (int i = static_cast<int>(lua_objlen(state_, -1)); i > 0; --i) {
    lua_rawgeti(state_, -1, i);
    lua_pushnil(state_);
    if (lua_next(state_, -2) != 0) return false;
    lua_pop(state_, 1);
  }
  return true;
}

// One instruction can compare two strings, or pass all slots of a table. So the larger they are, the more
// often the hook runs.
void Interpreter::SetHook() {
  constexpr size_t kBytesBetweenChecks = size_t{64} << 20;
  const size_t instructions = std::clamp<size_t>(kBytesBetweenChecks / largest_block_bytes_, 1, 100);
  const auto hook = [](lua_State* state, lua_Debug*) {
    Interpreter& self = Of(state);
    self.CheckStack();
    self.CheckLimits();
  };
  lua_sethook(state_, hook, LUA_MASKCALL | LUA_MASKCOUNT, static_cast<int>(instructions));
}

// The script must not catch this error, because LuaJIT runs no further hook after a hook has raised one.
void Interpreter::CheckStack() {
  if (stack_start_ - StackAddress() <= kStackBytesMax) return;
  Stop(absl::ResourceExhaustedError(
      "the script nests its calls too deeply and has no effect; use a loop instead of recursion"));
}

void* Interpreter::Allocate(void* opaque, void* block, size_t old_bytes, size_t new_bytes) {
  Interpreter& self = *static_cast<Interpreter*>(opaque);
  if (new_bytes > old_bytes && self.budget_ != nullptr) {
    if (new_bytes > self.block_bytes_max()) self.StopForBlock();
    const size_t heap_bytes = self.heap_bytes_ + new_bytes - old_bytes;
    if (heap_bytes - std::min(heap_bytes, self.first_heap_bytes_) > self.budget_->memory_bytes_max)
      self.Stop(CommandTooLarge(self.budget_->memory_bytes_max));
    if (new_bytes > kKeptBlockBytesMax) self.CheckBudget(new_bytes);
    if (!self.stop_.ok()) return nullptr;
    if (new_bytes > self.largest_block_bytes_) {
      self.largest_block_bytes_ = new_bytes;
      self.SetHook();
    }
  }
  self.heap_bytes_ += new_bytes - old_bytes;
  return self.original_allocate_(self.original_heap_, block, old_bytes, new_bytes);
}

size_t Interpreter::block_bytes_max() const {
  return budget_ == nullptr ? kBlockBytesMax
                            : std::min<uint64_t>(budget_->memory_bytes_max / 4, kBlockBytesMax);
}

void Interpreter::StopForBlock() {
  if (block_bytes_max() < kBlockBytesMax) return Stop(CommandTooLarge(budget_->memory_bytes_max));
  Stop(absl::ResourceExhaustedError(
      absl::StrCat("the script needs more than the allowed ", kBlockBytesMax,
                   " bytes of memory for one string or table, and has no effect; use less data at once")));
}

// The allocator needs up to a quarter more for small blocks.
void Interpreter::CheckBudget(size_t further_bytes) {
  if (budget_ == nullptr || !stop_.ok()) return;
  const size_t grown_bytes = heap_bytes_ - std::min(heap_bytes_, first_heap_bytes_);
  Stop(budget_->check(grown_bytes + grown_bytes / 4 + buffer_.capacity() + further_bytes));
}

bool Interpreter::IsOver() {
  const uint64_t now_ms = MonotonicMs();
  if (std::exchange(checked_ms_, now_ms) != now_ms) CheckBudget(0);
  return !stop_.ok();
}

// The error is nil, because creating a message within a hook could start the garbage collector at an unsafe
// moment.
void Interpreter::CheckLimits() {
  if (!IsOver()) return;
  lua_pushnil(state_);
  lua_error(state_);
}

void Interpreter::Append(absl::string_view bytes) {
  if (buffer_.size() + bytes.size() > block_bytes_max()) {
    StopForBlock();
    CheckLimits();
  }
  if (buffer_.size() + bytes.size() > std::max(buffer_.capacity(), kKeptBlockBytesMax)) {
    CheckBudget(buffer_.size() + bytes.size());
    CheckLimits();
  }
  buffer_.append(bytes.data(), bytes.size());
}

// The parser takes quadratic time for some expressions, so it gets the source in small pieces. The garbage
// collector could free the name that the parser is using (CVE-2025-49844).
int Interpreter::Load(absl::string_view source, const char* name) {
  if (!RewriteSource(source, &buffer_)) {
    PushBytes(state_, buffer_);
    return LUA_ERRSYNTAX;
  }
  source = buffer_;
  const auto read = [](lua_State* state, void* opaque, size_t* size) {
    constexpr size_t kPieceBytes = 256;
    absl::string_view& rest = *static_cast<absl::string_view*>(opaque);
    *size = Of(state).IsOver() ? 0 : std::min(rest.size(), kPieceBytes);
    return std::exchange(rest, rest.substr(*size)).data();
  };
  lua_gc(state_, LUA_GCSTOP, 0);
  const int result = lua_load(state_, read, &source, name);
  lua_gc(state_, LUA_GCRESTART, 0);
  CheckLimits();
  return result;
}

// Returns the limit that was exceeded, or as INVALID_ARGUMENT the error that the work has raised.
absl::Status Interpreter::Protect(const Budget* budget, absl::FunctionRef<void()> work) {
  budget_ = budget;
  checked_ms_ = MonotonicMs();
  stack_start_ = StackAddress();
  first_heap_bytes_ = heap_bytes_;
  const auto run = [](lua_State* state) {
    (*static_cast<absl::FunctionRef<void()>*>(lua_touserdata(state, 1)))();
    return 0;
  };
  absl::Status status;
  if (lua_cpcall(state_, run, &work) != 0)
    status = absl::InvalidArgumentError(lua_type(state_, -1) == LUA_TSTRING ? lua_tostring(state_, -1) : "");
  lua_settop(state_, 0);
  budget_ = nullptr;
  is_reusable_ &= stop_.ok() && heap_bytes_ <= kKeptHeapBytesMax &&
                  std::max(largest_block_bytes_, buffer_.capacity()) <= kKeptBlockBytesMax;
  return stop_.ok() ? status : stop_;
}

void Interpreter::PushFunction(const Sandbox::Script& script) {
  lua_getfield(state_, LUA_REGISTRYINDEX, script.sha.c_str());
  if (!lua_isnil(state_, -1)) return;
  absl::string_view source = script.source;
  if (absl::StartsWith(source, "#!")) source.remove_prefix(source.find('\n'));
  if (Load(source, "@user_script") != 0)
    luaL_error(state_, "Error compiling script (new function): %s", lua_tostring(state_, -1));
  lua_pushvalue(state_, -1);
  lua_setfield(state_, LUA_REGISTRYINDEX, script.sha.c_str());
}

absl::Status Interpreter::Compile(const Sandbox::Script& script, const Budget& budget) {
  return Protect(&budget, [&] { PushFunction(script); });
}

absl::Status Interpreter::Run(const Sandbox::Script& script, const Invocation& invocation) {
  context_ = {.invocation = &invocation, .random = std::minstd_rand(seeds_())};
  is_reusable_ = false;
  return Protect(&invocation.budget, [&] {
    SetGlobalList(state_, "KEYS", invocation.keys);
    SetGlobalList(state_, "ARGV", invocation.arguments);
    PushBytes(state_, script.sha);
    lua_pushcclosure(state_, DescribeError, 1);
    const int handler = lua_gettop(state_);
    PushFunction(script);
    const int result = lua_pcall(state_, 0, 1, handler);
    CheckLimits();
    if (result == 0) {
      ReplyWithValue(state_);
    } else {
      invocation.reply->Error(result == LUA_ERRRUN ? CheckBytes(state_, -1) : "ERR stack overflow");
    }
    is_reusable_ = AreProxiesEmpty();
  });
}

}  // namespace lamppost::kv::redis::lua
