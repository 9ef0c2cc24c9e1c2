// The libraries bit (https://bitop.luajit.org/api.html) and struct
// (https://www.inf.puc-rio.br/~roberto/struct/).

#include <algorithm>
#include <bit>
#include <cmath>

#include "absl/strings/ascii.h"
#include "services/kv/redis/lua/interpreter.h"

namespace lamppost::kv::redis::lua {
namespace {

// After this addition, the lowest bits of a double hold the rounded integer.
uint32_t CheckWord(lua_State* state, int index) {
  return static_cast<uint32_t>(std::bit_cast<uint64_t>(luaL_checknumber(state, index) + 0x1.8p52));
}

int PushWord(lua_State* state, uint32_t word) {
  lua_pushinteger(state, static_cast<int32_t>(word));
  return 1;
}

template <typename Operation>
int FoldWords(lua_State* state) {
  uint32_t word = CheckWord(state, 1);
  for (int i = 2; i <= lua_gettop(state); ++i) word = Operation()(word, CheckWord(state, i));
  return PushWord(state, word);
}

enum class Shift { kLeft, kRight, kRightWithSign, kRotateLeft, kRotateRight };

template <Shift kShift>
int ShiftWord(lua_State* state) {
  const uint32_t word = CheckWord(state, 1);
  const auto bits = static_cast<int>(CheckWord(state, 2) % 32);
  const uint32_t results[] = {word << bits, word >> bits,
                              static_cast<uint32_t>(static_cast<int32_t>(word) >> bits),
                              std::rotl(word, bits), std::rotr(word, bits)};
  return PushWord(state, results[static_cast<int>(kShift)]);
}

// A negative number of digits selects upper case.
int WordToHex(lua_State* state) {
  const uint32_t word = CheckWord(state, 1);
  const int64_t wanted = lua_isnone(state, 2) ? 8 : static_cast<int32_t>(CheckWord(state, 2));
  const char* const alphabet = wanted < 0 ? "0123456789ABCDEF" : "0123456789abcdef";
  char digits[8];
  for (int i = 0; i < 8; ++i) digits[i] = alphabet[word >> (28 - 4 * i) & 15];
  const int64_t count = std::min<int64_t>(std::abs(wanted), 8);
  lua_pushlstring(state, digits + 8 - count, static_cast<size_t>(count));
  return 1;
}

// Reads the format of a struct, which is the first argument.
class StructFormat {
 public:
  explicit StructFormat(lua_State* state) : state_(state), rest_(luaL_checkstring(state, 1)) {}

  // Moves to the next item, which follows this many bytes. Returns false at the end.
  bool Next(size_t offset) {
    while (*rest_ != '\0') {
      Interpreter::Of(state_).CheckLimits();
      letter = *rest_++;
      if (letter == '<' || letter == '>') is_big_endian_ = letter == '>';
      if (letter == '!') alignment_ = Number(8);
      if (!std::has_single_bit(alignment_))
        luaL_error(state_, "alignment %d is not a power of 2", static_cast<int>(alignment_));
      if (letter == '<' || letter == '>' || letter == '!' || letter == ' ') continue;
      size = SizeOfItem();
      const size_t unit = letter == 'c' || size == 0 ? 1 : std::min(size, alignment_);
      padding = (unit - offset % unit) % unit;
      return true;
    }
    return false;
  }

  // The significance of an item's byte. That of the lowest byte is 0.
  size_t Significance(size_t index) const { return is_big_endian_ ? size - 1 - index : index; }

  char letter = 0;
  size_t size = 0;  // 0 for s and c0.
  size_t padding = 0;

 private:
  size_t Number(size_t otherwise) {
    if (!absl::ascii_isdigit(*rest_)) return otherwise;
    size_t number = 0;
    for (; absl::ascii_isdigit(*rest_); ++rest_) {
      number = 10 * number + (*rest_ - '0');
      if (number > INT32_MAX) luaL_error(state_, "integral size overflow");
    }
    return number;
  }

  size_t SizeOfItem() {
    constexpr absl::string_view kLetters = "sxbBhHflLTd";
    constexpr size_t kSizes[] = {0, 1, 1, 1, 2, 2, 4, 8, 8, 8, 8};
    if (const size_t index = kLetters.find(letter); index != absl::string_view::npos) return kSizes[index];
    if (letter == 'c') return Number(1);
    if (letter != 'i' && letter != 'I')
      luaL_argerror(state_, 1, lua_pushfstring(state_, "invalid format option '%c'", letter));
    const size_t bytes = Number(4);
    if (bytes < 1 || bytes > 32)
      luaL_error(state_, "integral size %d is not from 1 to 32", static_cast<int>(bytes));
    return bytes;
  }

  lua_State* const state_;
  const char* rest_;
  bool is_big_endian_ = false;
  size_t alignment_ = 1;
};

uint64_t BitsOfNumber(char letter, double number) {
  if (letter == 'f') return std::bit_cast<uint32_t>(static_cast<float>(number));
  if (letter == 'd') return std::bit_cast<uint64_t>(number);
  return number >= 0x1p63 && number < 0x1p64 ? static_cast<uint64_t>(number) : Truncate(number);
}

double NumberOfBits(const StructFormat& format, uint64_t bits) {
  if (format.letter == 'f') return std::bit_cast<float>(static_cast<uint32_t>(bits));
  if (format.letter == 'd') return std::bit_cast<double>(bits);
  if (absl::ascii_isupper(format.letter)) return static_cast<double>(bits);
  const size_t unused_bits = 64 - 8 * std::min<size_t>(format.size, 8);
  return static_cast<double>(static_cast<int64_t>(bits << unused_bits) >> unused_bits);
}

int PackStruct(lua_State* state) {
  Interpreter& out = Interpreter::Of(state);
  const auto put = [&out](uint64_t byte) {
    const char bytes[] = {static_cast<char>(byte)};
    out.Append({bytes, 1});
  };
  out.buffer().clear();
  int argument = 2;
  for (StructFormat format(state); format.Next(out.buffer().size());) {
    for (size_t i = 0; i < format.padding; ++i) put(0);
    if (format.letter == 'c' || format.letter == 's') {
      const absl::string_view bytes = CheckBytes(state, argument);
      luaL_argcheck(state, bytes.size() >= format.size, argument, "string too short");
      out.Append(format.size == 0 ? bytes : bytes.substr(0, format.size));
      ++argument;
    } else if (format.letter != 'x') {
      const uint64_t bits = BitsOfNumber(format.letter, luaL_checknumber(state, argument++));
      for (size_t i = 0; i < format.size; ++i)
        put(format.Significance(i) < 8 ? bits >> 8 * format.Significance(i) : 0);
    }
    if (format.letter == 's' || format.letter == 'x') put(0);
  }
  PushBytes(state, out.buffer());
  return 1;
}

int UnpackStruct(lua_State* state) {
  StructFormat format(state);
  const absl::string_view bytes = CheckBytes(state, 2);
  const lua_Integer start = luaL_optinteger(state, 3, 1);
  luaL_argcheck(state, start >= 1, 3, "offset must be 1 or greater");
  lua_settop(state, 2);
  auto offset = static_cast<size_t>(start - 1);
  for (; format.Next(offset); offset += format.size) {
    luaL_checkstack(state, 2, "too many results");
    offset += format.padding;
    if (format.letter == 'c' && format.size == 0) {
      if (lua_gettop(state) == 2 || !lua_isnumber(state, -1))
        luaL_error(state, "format 'c0' needs a previous size");
      format.size = static_cast<size_t>(Truncate(lua_tonumber(state, -1)));
      lua_pop(state, 1);
    }
    luaL_argcheck(state, offset <= bytes.size() && format.size <= bytes.size() - offset, 2,
                  "data string too short");
    if (format.letter == 's') {
      const size_t end = bytes.find('\0', offset);
      if (end == absl::string_view::npos) luaL_error(state, "unfinished string in data");
      PushBytes(state, bytes.substr(offset, end - offset));
      format.size = end + 1 - offset;
    } else if (format.letter == 'c') {
      PushBytes(state, bytes.substr(offset, format.size));
    } else if (format.letter != 'x') {
      uint64_t bits = 0;
      for (size_t i = 0; i < format.size; ++i) {
        if (format.Significance(i) < 8)
          bits |= uint64_t{static_cast<uint8_t>(bytes[offset + i])} << 8 * format.Significance(i);
      }
      lua_pushnumber(state, NumberOfBits(format, bits));
    }
  }
  lua_pushnumber(state, static_cast<double>(offset + 1));
  return lua_gettop(state) - 2;
}

int SizeOfStruct(lua_State* state) {
  size_t size = 0;
  for (StructFormat format(state); format.Next(size); size += format.padding + format.size)
    luaL_argcheck(state, format.size > 0, 1, "options 'c0' and 's' have no fixed size");
  lua_pushnumber(state, static_cast<double>(size));
  return 1;
}

}  // namespace

void OpenBit(lua_State* state) {
  static constexpr luaL_Reg kFunctions[] = {
      {"tobit", [](lua_State* inner) { return PushWord(inner, CheckWord(inner, 1)); }},
      {"bnot", [](lua_State* inner) { return PushWord(inner, ~CheckWord(inner, 1)); }},
      {"bswap", [](lua_State* inner) { return PushWord(inner, __builtin_bswap32(CheckWord(inner, 1))); }},
      {"band", FoldWords<std::bit_and<>>},
      {"bor", FoldWords<std::bit_or<>>},
      {"bxor", FoldWords<std::bit_xor<>>},
      {"lshift", ShiftWord<Shift::kLeft>},
      {"rshift", ShiftWord<Shift::kRight>},
      {"arshift", ShiftWord<Shift::kRightWithSign>},
      {"rol", ShiftWord<Shift::kRotateLeft>},
      {"ror", ShiftWord<Shift::kRotateRight>},
      {"tohex", WordToHex},
      {}};
  luaL_register(state, nullptr, kFunctions);
}

void OpenStruct(lua_State* state) {
  static constexpr luaL_Reg kFunctions[] = {
      {"pack", PackStruct}, {"unpack", UnpackStruct}, {"size", SizeOfStruct}, {}};
  luaL_register(state, nullptr, kFunctions);
}

}  // namespace lamppost::kv::redis::lua
