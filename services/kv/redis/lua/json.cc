// The library cjson, with the default settings of Redis. Strings are bytes, and need not be UTF-8.

#include <algorithm>
#include <array>
#include <charconv>
#include <cmath>
#include <cstdio>
#include <cstdlib>

#include "absl/strings/ascii.h"
#include "absl/strings/strip.h"
#include "services/kv/redis/lua/interpreter.h"

namespace lamppost::kv::redis::lua {
namespace {

constexpr int kJsonDepthMax = 1000;
// Each of these bytes is written as a backslash and the letter at the same index.
constexpr absl::string_view kEscapedBytes = "\"\\/\b\f\n\r\t";
constexpr absl::string_view kEscapeLetters = "\"\\/bfnrt";

// Appends to the interpreter's buffer.
class JsonEncoder {
 public:
  explicit JsonEncoder(lua_State* state) : state_(state), out_(Interpreter::Of(state)) {}

  // Encodes and pops the top of the stack.
  void Value(int depth) {
    const int type = lua_type(state_, -1);
    if (type == LUA_TSTRING) {
      String(CheckBytes(state_, -1));
    } else if (type == LUA_TNUMBER) {
      Number(lua_tonumber(state_, -1));
    } else if (type == LUA_TBOOLEAN) {
      out_.Append(lua_toboolean(state_, -1) ? "true" : "false");
    } else if (type == LUA_TNIL || type == LUA_TLIGHTUSERDATA) {
      out_.Append("null");
    } else if (type == LUA_TTABLE) {
      Table(depth + 1);
    } else {
      Fail(lua_typename(state_, type), "type not supported");
    }
    lua_pop(state_, 1);
  }

 private:
  void Fail(const char* type, const char* why) { luaL_error(state_, "Cannot serialise %s: %s", type, why); }

  void Format(const char* format, auto value) {
    std::array<char, 32> text;
    out_.Append({text.data(), static_cast<size_t>(std::snprintf(text.data(), text.size(), format, value))});
  }

  void Number(double number) {
    if (!std::isfinite(number)) Fail("number", "must not be NaN or Inf");
    Format("%.14g", number);
    out_.CheckLimits();
  }

  void String(absl::string_view rest) {
    const auto is_escaped = [](char byte) {
      return absl::ascii_iscntrl(byte) || byte == '"' || byte == '\\' || byte == '/';
    };
    out_.Append("\"");
    while (!rest.empty()) {
      const size_t plain = std::ranges::find_if(rest, is_escaped) - rest.begin();
      out_.Append(rest.substr(0, plain));
      if (plain == rest.size()) break;
      if (const size_t index = kEscapedBytes.find(rest[plain]); index != absl::string_view::npos) {
        out_.Append("\\");
        out_.Append(kEscapeLetters.substr(index, 1));
      } else {
        Format("\\u%04x", rest[plain]);
        out_.CheckLimits();
      }
      rest.remove_prefix(plain + 1);
    }
    out_.Append("\"");
  }

  void Table(int depth) {
    constexpr int64_t kSparseLengthMax = 10;
    out_.CheckLimits();
    if (depth > kJsonDepthMax) luaL_error(state_, "Cannot serialise, excessive nesting (%d)", depth);
    luaL_checkstack(state_, 4, "excessive nesting");
    int64_t count = 0;
    const int64_t length = ArrayLength(state_, &count);
    if (length > kSparseLengthMax && length > 2 * count) Fail("table", "excessively sparse array");
    if (length <= 0) return Object(depth);
    for (int i = 1; i <= length; ++i) {
      out_.Append(i == 1 ? "[" : ",");
      lua_rawgeti(state_, -1, i);
      Value(depth);
    }
    out_.Append("]");
  }

  void Object(int depth) {
    out_.Append("{");
    SortedEntries entries(state_);
    for (const char* separator = ""; entries.PushNext(); separator = ",") {
      out_.Append(separator);
      if (!lua_isstring(state_, -1)) Fail(luaL_typename(state_, -1), "table key must be a number or string");
      const char* const quote = lua_type(state_, -1) == LUA_TNUMBER ? "\"" : "";
      out_.Append(quote);
      Value(depth);
      out_.Append(quote);
      out_.Append(":");
      Value(depth);
    }
    out_.Append("}");
  }

  lua_State* const state_;
  Interpreter& out_;
};

class JsonDecoder {
 public:
  // REQUIRES: a NUL follows the text.
  JsonDecoder(lua_State* state, absl::string_view text) : state_(state), text_(text), rest_(text) {}

  void Document() {
    Value(0);
    SkipSpaces();
    if (!rest_.empty()) Fail("the end");
  }

 private:
  int offset() const { return static_cast<int>(text_.size() - rest_.size()) + 1; }

  void Fail(const char* expected) {
    luaL_error(state_, "Expected %s but found %s at character %d", expected,
               rest_.empty() ? "T_END" : "invalid token", offset());
  }

  void SkipSpaces() { rest_.remove_prefix(std::min(rest_.find_first_not_of(" \t\r\n"), rest_.size())); }

  bool Take(absl::string_view token) {
    SkipSpaces();
    return absl::ConsumePrefix(&rest_, token);
  }

  void Value(int depth) {
    Interpreter::Of(state_).CheckLimits();
    if (Take("\"")) return String();
    if (Take("{")) return Table(depth + 1, /*is_object=*/true);
    if (Take("[")) return Table(depth + 1, /*is_object=*/false);
    if (Take("true")) return lua_pushboolean(state_, true);
    if (Take("false")) return lua_pushboolean(state_, false);
    if (Take("null")) return lua_pushlightuserdata(state_, nullptr);
    char* end = nullptr;
    const double number = std::strtod(rest_.data(), &end);
    if (end == rest_.data() || rest_[0] == '.') Fail("value");
    rest_.remove_prefix(end - rest_.data());
    lua_pushnumber(state_, number);
  }

  void Table(int depth, bool is_object) {
    if (depth > kJsonDepthMax)
      luaL_error(state_, "Found too many nested data structures (%d) at character %d", depth, offset() - 1);
    luaL_checkstack(state_, 4, "excessive nesting");
    lua_newtable(state_);
    const absl::string_view end = is_object ? "}" : "]";
    for (int index = 1; !Take(end); ++index) {
      if (index > 1 && !Take(",")) Fail(is_object ? "comma or object end" : "comma or array end");
      if (is_object) {
        if (!Take("\"")) Fail("object key string");
        String();
        if (!Take(":")) Fail("colon");
      } else {
        lua_pushinteger(state_, index);
      }
      Value(depth);
      lua_rawset(state_, -3);
    }
  }

  // Reads u and four hexadecimal digits.
  uint32_t CodeUnit() {
    uint32_t unit = 0;
    if (rest_.size() < 5 || rest_[0] != 'u' ||
        std::from_chars(&rest_[1], &rest_[1] + 4, unit, 16).ptr != &rest_[1] + 4)
      Fail("a valid escape code");
    rest_.remove_prefix(5);
    return unit;
  }

  void CodePoint(std::string* out) {
    uint32_t point = CodeUnit();
    if (point >> 11 == 0xD800 >> 11) {
      const uint32_t low = point < 0xDC00 && absl::ConsumePrefix(&rest_, "\\") ? CodeUnit() : 0;
      if (low >> 10 != 0xDC00 >> 10) Fail("a surrogate pair");
      point = 0x10000 + ((point & 0x3FF) << 10) + (low & 0x3FF);
    }
    const int further = (point >= 0x80) + (point >= 0x800) + (point >= 0x10000);
    constexpr uint32_t kFirstBytes[] = {0, 0xC0, 0xE0, 0xF0};
    out->push_back(static_cast<char>(kFirstBytes[further] | point >> 6 * further));
    for (int i = further - 1; i >= 0; --i) out->push_back(static_cast<char>(0x80 | (point >> 6 * i & 0x3F)));
  }

  // The result is no longer than the text.
  void String() {
    std::string& out = Interpreter::Of(state_).buffer();
    out.clear();
    while (true) {
      if (rest_.empty() || rest_[0] == '\0') Fail("the end of the string");
      const char byte = rest_[0];
      rest_.remove_prefix(1);
      if (byte == '"') return PushBytes(state_, out);
      if (byte != '\\') {
        out.push_back(byte);
      } else if (const size_t index = kEscapeLetters.find(*rest_.data()); index != absl::string_view::npos) {
        out.push_back(kEscapedBytes[index]);
        rest_.remove_prefix(1);
      } else {
        CodePoint(&out);
      }
    }
  }

  lua_State* const state_;
  const absl::string_view text_;
  absl::string_view rest_;
};

int EncodeJson(lua_State* state) {
  luaL_argcheck(state, lua_gettop(state) == 1, 1, "expected 1 argument");
  std::string& buffer = Interpreter::Of(state).buffer();
  buffer.clear();
  JsonEncoder(state).Value(0);
  PushBytes(state, buffer);
  return 1;
}

int DecodeJson(lua_State* state) {
  luaL_argcheck(state, lua_gettop(state) == 1, 1, "expected 1 argument");
  JsonDecoder(state, CheckBytes(state, 1)).Document();
  return 1;
}

}  // namespace

void OpenJson(lua_State* state) {
  static constexpr luaL_Reg kFunctions[] = {{"encode", EncodeJson}, {"decode", DecodeJson}, {}};
  luaL_register(state, nullptr, kFunctions);
  lua_pushlightuserdata(state, nullptr);
  lua_setfield(state, -2, "null");
}

}  // namespace lamppost::kv::redis::lua
