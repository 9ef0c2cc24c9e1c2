// string.find, match, gmatch and gsub (Lua 5.1 Reference Manual, section 5.4.1). Lua's own matcher can
// backtrack for years without reaching a hook, and its recursion has no limit.

#include <algorithm>
#include <array>
#include <cstring>

#include "absl/strings/ascii.h"
#include "services/kv/redis/lua/interpreter.h"

namespace lamppost::kv::redis::lua {
namespace {

constexpr size_t kNoMatch = absl::string_view::npos;

// letter: follows a percent sign.
bool IsInClass(unsigned char byte, unsigned char letter) {
  constexpr absl::string_view kLetters = "acdlpsuwxz";
  constexpr bool (*kTests[])(unsigned char) = {
      absl::ascii_isalpha,  absl::ascii_iscntrl,
      absl::ascii_isdigit,  absl::ascii_islower,
      absl::ascii_ispunct,  absl::ascii_isspace,
      absl::ascii_isupper,  absl::ascii_isalnum,
      absl::ascii_isxdigit, [](unsigned char each) { return each == 0; }};
  const size_t index = kLetters.find(absl::ascii_tolower(letter));
  if (index == absl::string_view::npos) return byte == letter;
  return kTests[index](byte) != absl::ascii_isupper(letter);
}

// set: with its brackets.
bool IsInSet(unsigned char byte, absl::string_view set) {
  const bool is_negated = set[1] == '^';
  const auto at = [set](size_t index) { return static_cast<unsigned char>(set[index]); };
  for (size_t i = is_negated ? 2 : 1; i + 1 < set.size(); ++i) {
    bool is_listed = at(i) == byte;
    if (set[i] == '%') {
      is_listed = IsInClass(byte, at(++i));
    } else if (set[i + 1] == '-' && i + 3 < set.size()) {
      is_listed = at(i) <= byte && byte <= at(i + 2);
      i += 2;
    }
    if (is_listed) return !is_negated;
  }
  return is_negated;
}

class Matcher {
 public:
  // As in Lua 5.1, a pattern ends at its first NUL.
  Matcher(lua_State* state, absl::string_view text, absl::string_view pattern, bool may_anchor)
      : state_(state),
        text_(text),
        is_anchored_(may_anchor && pattern.substr(0, 1) == "^"),
        pattern_(pattern.substr(0, pattern.find('\0')).substr(is_anchored_ ? 1 : 0)) {}

  // Finds the first match that begins at this position or later.
  bool Search(size_t from) {
    for (begin_ = from; begin_ <= text_.size(); ++begin_) {
      capture_count_ = 0;
      end_ = Match(begin_, pattern_, /*depth=*/0);
      if (end_ != kNoMatch || is_anchored_) return end_ != kNoMatch;
    }
    return false;
  }

  bool is_anchored() const { return is_anchored_; }
  size_t begin() const { return begin_; }
  size_t end() const { return end_; }
  absl::string_view whole() const { return text_.substr(begin_, end_ - begin_); }

  // Without captures, the first one is the whole match.
  void PushCapture(int index) const {
    if (index == 0 && capture_count_ == 0) return PushBytes(state_, whole());
    if (index >= capture_count_) luaL_error(state_, "invalid capture index");
    const Capture& capture = captures_[index];
    if (capture.size == kOpen) luaL_error(state_, "unfinished capture");
    if (capture.size == kPosition)
      return lua_pushinteger(state_, static_cast<lua_Integer>(capture.begin + 1));
    PushBytes(state_, text_.substr(capture.begin, capture.size));
  }

  // Returns the number of pushed captures, which is at least `count_min`.
  int PushCaptures(int count_min) const {
    const int count = std::max(capture_count_, count_min);
    luaL_checkstack(state_, count, "too many captures");
    for (int i = 0; i < count; ++i) PushCapture(i);
    return count;
  }

  void AddWork(size_t steps) {
    constexpr size_t kStepsBetweenChecks = 10'000;
    if ((steps_ += steps) < kStepsBetweenChecks) return;
    steps_ = 0;
    Interpreter::Of(state_).CheckLimits();
  }

 private:
  struct Capture {
    size_t begin;
    size_t size;  // Or one of the two values below.
  };
  static constexpr size_t kOpen = SIZE_MAX;
  static constexpr size_t kPosition = SIZE_MAX - 1;
  static constexpr int kDepthMax = 500;

  // Returns the first item of the pattern, which matches one byte.
  absl::string_view FirstItem(absl::string_view pattern) const {
    if (pattern == "%") luaL_error(state_, "malformed pattern (ends with '%%')");
    if (pattern[0] != '[') return pattern.substr(0, pattern[0] == '%' ? 2 : 1);
    size_t end = pattern.substr(0, 2) == "[^" ? 2 : 1;
    do {
      end += end < pattern.size() && pattern[end] == '%' ? 2 : 1;
      if (end >= pattern.size()) luaL_error(state_, "malformed pattern (missing ']')");
    } while (pattern[end] != ']');
    return pattern.substr(0, end + 1);
  }

  bool Accepts(absl::string_view item, size_t position) {
    AddWork(item.size());
    if (position >= text_.size()) return false;
    const char byte = text_[position];
    if (item[0] == '%') return IsInClass(byte, item[1]);
    return item[0] == '[' ? IsInSet(byte, item) : item[0] == '.' || item[0] == byte;
  }

  size_t OpenCapture(size_t position, absl::string_view rest, int depth) {
    if (capture_count_ == LUA_MAXCAPTURES) luaL_error(state_, "too many captures");
    const bool is_position = rest.substr(0, 1) == ")";
    captures_[capture_count_++] = {position, is_position ? kPosition : kOpen};
    const size_t end = Match(position, rest.substr(is_position ? 1 : 0), depth);
    if (end == kNoMatch) --capture_count_;
    return end;
  }

  size_t CloseCapture(size_t position, absl::string_view rest, int depth) {
    int index = capture_count_ - 1;
    while (index >= 0 && captures_[index].size != kOpen) --index;
    if (index < 0) luaL_error(state_, "invalid pattern capture");
    captures_[index].size = position - captures_[index].begin;
    const size_t end = Match(position, rest, depth);
    if (end == kNoMatch) captures_[index].size = kOpen;
    return end;
  }

  // These three consume %bxy, %f[set] or %1, and return the next position.
  size_t SkipBalanced(size_t position, absl::string_view* pattern) {
    if (pattern->size() < 4) luaL_error(state_, "unbalanced pattern");
    const char left = (*pattern)[2];
    const char right = (*pattern)[3];
    pattern->remove_prefix(4);
    if (position == text_.size() || text_[position] != left) return kNoMatch;
    for (size_t open = 1; ++position < text_.size(); AddWork(1)) {
      if (text_[position] == right && --open == 0) return position + 1;
      if (text_[position] == left && left != right) ++open;
    }
    return kNoMatch;
  }

  size_t SkipFrontier(size_t position, absl::string_view* pattern) {
    if (pattern->substr(2, 1) != "[") luaL_error(state_, "missing '[' after '%%f' in pattern");
    const absl::string_view set = FirstItem(pattern->substr(2));
    pattern->remove_prefix(2 + set.size());
    AddWork(set.size());
    const bool is_frontier = !IsInSet(position == 0 ? '\0' : text_[position - 1], set) &&
                             IsInSet(position == text_.size() ? '\0' : text_[position], set);
    return is_frontier ? position : kNoMatch;
  }

  size_t SkipReference(size_t position, absl::string_view* pattern) {
    const int index = (*pattern)[1] - '1';
    pattern->remove_prefix(2);
    if (index < 0 || index >= capture_count_ || captures_[index].size == kOpen)
      luaL_error(state_, "invalid capture index");
    const auto [begin, size] = captures_[index];
    if (size > text_.size() - position) return kNoMatch;
    AddWork(size);
    return text_.substr(position, size) == text_.substr(begin, size) ? position + size : kNoMatch;
  }

  // Tries the numbers of repetitions in the order that the suffix demands.
  size_t MatchRepeated(size_t position, absl::string_view item, char suffix, absl::string_view rest,
                       int depth) {
    if (suffix == '-') {
      for (;; ++position) {
        const size_t end = Match(position, rest, depth);
        if (end != kNoMatch || !Accepts(item, position)) return end;
      }
    }
    const size_t least = suffix == '+' ? 1 : 0;
    const size_t most = suffix == '?' ? 1 : SIZE_MAX;
    size_t count = 0;
    while (count < most && Accepts(item, position + count)) ++count;
    for (++count; count-- > least;) {
      if (const size_t end = Match(position + count, rest, depth); end != kNoMatch) return end;
    }
    return kNoMatch;
  }

  // Returns the end of the match that begins at the position.
  size_t Match(size_t position, absl::string_view pattern, int depth) {
    if (++depth > kDepthMax) luaL_error(state_, "pattern too complex");
    for (AddWork(1); !pattern.empty() && position != kNoMatch; AddWork(1)) {
      if (pattern[0] == '(') return OpenCapture(position, pattern.substr(1), depth);
      if (pattern[0] == ')') return CloseCapture(position, pattern.substr(1), depth);
      if (pattern == "$") return position == text_.size() ? position : kNoMatch;
      const absl::string_view item = FirstItem(pattern);
      AddWork(item.size());
      const char suffix = item.size() < pattern.size() ? pattern[item.size()] : '\0';
      if (item == "%b") {
        position = SkipBalanced(position, &pattern);
      } else if (item == "%f") {
        position = SkipFrontier(position, &pattern);
      } else if (item[0] == '%' && absl::ascii_isdigit(item[1])) {
        position = SkipReference(position, &pattern);
      } else if (suffix == '*' || suffix == '+' || suffix == '-' || suffix == '?') {
        return MatchRepeated(position, item, suffix, pattern.substr(item.size() + 1), depth);
      } else {
        position = Accepts(item, position) ? position + 1 : kNoMatch;
        pattern.remove_prefix(item.size());
      }
    }
    return position;
  }

  lua_State* const state_;
  const absl::string_view text_;
  const bool is_anchored_;
  const absl::string_view pattern_;
  size_t begin_ = 0;
  size_t end_ = 0;
  std::array<Capture, LUA_MAXCAPTURES> captures_;
  int capture_count_ = 0;
  size_t steps_ = 0;
};

// A negative position counts from the end.
size_t StartArgument(lua_State* state, absl::string_view text) {
  const auto size = static_cast<lua_Integer>(text.size());
  const lua_Integer position = luaL_optinteger(state, 3, 1);
  return static_cast<size_t>(position < 0 ? std::max<lua_Integer>(size + position, 0)
                                          : std::clamp<lua_Integer>(position - 1, 0, size));
}

int PushSpan(lua_State* state, size_t begin, size_t end) {
  lua_pushinteger(state, static_cast<lua_Integer>(begin + 1));
  lua_pushinteger(state, static_cast<lua_Integer>(end));
  return 2;
}

int PushNil(lua_State* state) {
  lua_pushnil(state);
  return 1;
}

int FindPattern(lua_State* state) {
  const absl::string_view text = CheckBytes(state, 1);
  const absl::string_view pattern = CheckBytes(state, 2);
  const size_t from = StartArgument(state, text);
  if (lua_toboolean(state, 4) || std::strpbrk(pattern.data(), "^$*+?.([%-") == nullptr) {
    const auto* const found = static_cast<const char*>(
        memmem(text.data() + from, text.size() - from, pattern.data(), pattern.size()));
    if (found == nullptr) return PushNil(state);
    return PushSpan(state, found - text.data(), found - text.data() + pattern.size());
  }
  Matcher matcher(state, text, pattern, /*may_anchor=*/true);
  if (!matcher.Search(from)) return PushNil(state);
  PushSpan(state, matcher.begin(), matcher.end());
  return 2 + matcher.PushCaptures(0);
}

int MatchPattern(lua_State* state) {
  const absl::string_view text = CheckBytes(state, 1);
  Matcher matcher(state, text, CheckBytes(state, 2), /*may_anchor=*/true);
  return matcher.Search(StartArgument(state, text)) ? matcher.PushCaptures(1) : PushNil(state);
}

// Its upvalues are the text, the pattern and the next position.
int NextMatch(lua_State* state) {
  Matcher matcher(state, CheckBytes(state, lua_upvalueindex(1)), CheckBytes(state, lua_upvalueindex(2)),
                  /*may_anchor=*/false);
  if (!matcher.Search(static_cast<size_t>(lua_tointeger(state, lua_upvalueindex(3))))) return 0;
  lua_pushinteger(state, static_cast<lua_Integer>(std::max(matcher.end(), matcher.begin() + 1)));
  lua_replace(state, lua_upvalueindex(3));
  return matcher.PushCaptures(1);
}

int AllMatches(lua_State* state) {
  CheckBytes(state, 1);
  CheckBytes(state, 2);
  lua_settop(state, 2);
  lua_pushinteger(state, 0);
  lua_pushcclosure(state, NextMatch, 3);
  return 1;
}

void AddBytes(luaL_Buffer* out, absl::string_view bytes) {
  luaL_addlstring(out, bytes.data(), bytes.size());
}

void AddReplacement(lua_State* state, Matcher* matcher, luaL_Buffer* out) {
  if (lua_isstring(state, 3)) {
    const absl::string_view form = CheckBytes(state, 3);
    for (size_t i = 0; i < form.size(); ++i, matcher->AddWork(1)) {
      const bool is_escaped = form[i] == '%';
      const char byte = form.data()[is_escaped ? ++i : i];  // Lua's strings end with a NUL.
      if (!is_escaped || !absl::ascii_isdigit(byte)) {
        luaL_addchar(out, byte);
        continue;
      }
      byte == '0' ? PushBytes(state, matcher->whole()) : matcher->PushCapture(byte - '1');
      luaL_addvalue(out);
    }
    return;
  }
  if (lua_istable(state, 3)) {
    matcher->PushCapture(0);
    lua_gettable(state, 3);
  } else {
    lua_pushvalue(state, 3);
    lua_call(state, matcher->PushCaptures(1), 1);
  }
  if (lua_isstring(state, -1)) return luaL_addvalue(out);
  if (lua_toboolean(state, -1))
    luaL_error(state, "invalid replacement value (a %s)", luaL_typename(state, -1));
  lua_pop(state, 1);
  AddBytes(out, matcher->whole());
}

int Substitute(lua_State* state) {
  const absl::string_view text = CheckBytes(state, 1);
  Matcher matcher(state, text, CheckBytes(state, 2), /*may_anchor=*/true);
  lua_Integer count_max = luaL_optinteger(state, 4, static_cast<lua_Integer>(text.size() + 1));
  if (matcher.is_anchored()) count_max = std::min<lua_Integer>(count_max, 1);
  luaL_argcheck(state, lua_isstring(state, 3) || lua_istable(state, 3) || lua_isfunction(state, 3), 3,
                "string/function/table expected");
  luaL_Buffer out;
  luaL_buffinit(state, &out);
  lua_Integer count = 0;
  size_t copied = 0;
  for (size_t from = 0; count < count_max && matcher.Search(from); ++count) {
    AddBytes(&out, text.substr(copied, matcher.begin() - copied));
    AddReplacement(state, &matcher, &out);
    copied = matcher.end();
    from = std::max(matcher.end(), matcher.begin() + 1);
  }
  AddBytes(&out, text.substr(copied));
  luaL_pushresult(&out);
  lua_pushinteger(state, count);
  return 2;
}

}  // namespace

void OpenPatterns(lua_State* state) {
  static constexpr luaL_Reg kFunctions[] = {{"find", FindPattern},  {"match", MatchPattern},
                                            {"gmatch", AllMatches}, {"gfind", AllMatches},
                                            {"gsub", Substitute},   {}};
  luaL_register(state, nullptr, kFunctions);
}

}  // namespace lamppost::kv::redis::lua
