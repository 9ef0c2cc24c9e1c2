// One state of Lua with its limits, and what the libraries need of it. Only this folder includes it.
//
// The same code runs Lua 5.1 and LuaJIT (third_party/README.md). Lua 5.1 raises an error with longjmp, and
// most of its functions can raise one. So while a function of this folder calls Lua, none of its objects may
// have a destructor.
//
// | a script could                          | but                                                    |
// |-----------------------------------------|--------------------------------------------------------|
// | loop in Lua, or call slow functions     | a hook checks the time at each call, and between calls |
// | loop in machine code, which has no hook | the library jit, which starts the compiler, is closed  |
// | loop within one function of a library   | each such function is replaced by one with CheckLimits |
// | recurse through functions such as gsub  | the hook checks how much of the thread's stack is used |
// | catch the error of a limit              | pcall raises it again                                  |
// | run while Lua handles a stack overflow  | xpcall calls its handler only afterwards               |
// | fill the memory                         | the allocator refuses                                  |
// | load bytecode or ffi                    | its source is rewritten (source.h)                     |
// | change a library for other scripts      | it sees only empty tables that forward reads           |
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_KV_REDIS_LUA_INTERPRETER_H_
#define LAMPPOST_SERVICES_KV_REDIS_LUA_INTERPRETER_H_

#include <cstddef>
#include <cstdint>
#include <random>
#include <string>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "services/kv/redis/lua/sandbox.h"
#include "third_party/compat/lua.h"

namespace lamppost::kv::redis::lua {

class Interpreter {
 public:
  // What the libraries share during one run.
  struct Context {
    const Invocation* invocation = nullptr;
    Resp version = Resp::k2;  // Of the replies that the script receives.
    int log_lines = 0;
    std::minstd_rand random;
  };

  Interpreter();
  ~Interpreter();
  Interpreter(const Interpreter&) = delete;
  Interpreter& operator=(const Interpreter&) = delete;

  // As Sandbox::Add and Sandbox::Run.
  absl::Status Compile(const Sandbox::Script& script, const Budget& budget);
  absl::Status Run(const Sandbox::Script& script, const Invocation& invocation);
  // False after a limit, after much use of memory, and if a script has left something behind.
  bool IsReusable() const { return is_reusable_; }

  // The rest is for the libraries.
  static Interpreter& Of(lua_State* state);
  Context& context() { return context_; }
  // Raises an error that ends the script if it has exceeded a limit.
  void CheckLimits();
  // Lets the next CheckLimits end the script, unless the status is OK.
  void Stop(const absl::Status& why) { stop_.Update(why); }
  // As luaL_loadbuffer, for source code only.
  int Load(absl::string_view source, const char* name);

  // Holds the text that a library is building, or the reply of a command. Any library may overwrite it.
  std::string& buffer() { return buffer_; }
  // Appends to the buffer. Raises an error beyond the limit of a string.
  void Append(absl::string_view bytes);
  size_t block_bytes_max() const;
  // As Stop, for a string or table beyond that size.
  void StopForBlock();

 private:
  static void* Allocate(void* self, void* block, size_t old_bytes, size_t new_bytes);
  bool IsOver();
  void CheckBudget(size_t further_bytes);
  void SetHook();
  void CheckStack();
  absl::Status Protect(const Budget* budget, absl::FunctionRef<void()> work);
  void Open();
  void PushFunction(const Sandbox::Script& script);
  bool AreProxiesEmpty();

  lua_Alloc original_allocate_ = nullptr;
  void* original_heap_ = nullptr;
  size_t heap_bytes_ = 0;
  size_t first_heap_bytes_ = 0;  // At the beginning of the run.
  uint64_t checked_ms_ = 0;
  size_t largest_block_bytes_ = 1;
  uintptr_t stack_start_ = 0;       // The address of the frame of Protect.
  const Budget* budget_ = nullptr;  // Null: no limit applies now.
  absl::Status stop_;
  bool is_reusable_ = true;
  Context context_;
  std::mt19937 seeds_{std::random_device()()};
  std::string buffer_;
  lua_State* state_ = nullptr;
};

// Each of these adds functions to the table on top of the stack, which has the library of that name.
void OpenBase(lua_State* state);
void OpenMath(lua_State* state);
void OpenString(lua_State* state);
void OpenTable(lua_State* state);
void OpenBit(lua_State* state);
void OpenStruct(lua_State* state);
void OpenJson(lua_State* state);
void OpenMessagePack(lua_State* state);
void OpenRedis(lua_State* state);
// A part of OpenString.
void OpenPatterns(lua_State* state);

// Appends the value on top of the stack to the reply of the invocation, and pops it.
void ReplyWithValue(lua_State* state);

// Raises an error unless the argument is a string or a number.
inline absl::string_view CheckBytes(lua_State* state, int index) {
  size_t size = 0;
  const char* const data = luaL_checklstring(state, index, &size);
  return {data, size};
}

inline void PushBytes(lua_State* state, absl::string_view bytes) {
  lua_pushlstring(state, bytes.empty() ? "" : bytes.data(), bytes.size());
}

// Pushes a field of the table on top of the stack without metamethods, and returns its type.
inline int PushRawField(lua_State* state, const char* name) {
  lua_pushstring(state, name);
  lua_rawget(state, -2);
  return lua_type(state, -1);
}

// Drops the fraction. Returns the lowest integer for a number that does not fit, as Redis does on x86.
inline int64_t Truncate(double number) {
  return number >= -0x1p63 && number < 0x1p63 ? static_cast<int64_t>(number) : INT64_MIN;
}

// Returns n if the keys of the table on top of the stack are integers from 1 to n, otherwise -1. Stores the
// number of its keys in *count.
int64_t ArrayLength(lua_State* state, int64_t* count);

// The entries of a table in the order of their keys: numbers, then strings, then all others. The order of
// lua_next changes from run to run in LuaJIT, but scripts rely on equal encodings of equal tables.
class SortedEntries {
 public:
  // Reads the table on top of the stack, and pushes two values of its own.
  explicit SortedEntries(lua_State* state);

  int size() const { return size_; }
  // Pushes the next value, and then its key. At the end, pops everything above the table and returns false.
  bool PushNext();

 private:
  struct Key;

  lua_State* const state_;
  const int table_;  // Its index in the stack. A list of its keys follows, and then the memory of keys_.
  Key* keys_ = nullptr;
  int size_ = 0;
  int next_ = 0;
};

}  // namespace lamppost::kv::redis::lua

#endif  // LAMPPOST_SERVICES_KV_REDIS_LUA_INTERPRETER_H_
