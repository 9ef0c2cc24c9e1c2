// Finds the end of a JSON object that arrives in pieces. Leaves the syntax to the parser.
#ifndef LAMPPOST_SERVICES_SERVER_HTTP_OBJECT_SCANNER_H_
#define LAMPPOST_SERVICES_SERVER_HTTP_OBJECT_SCANNER_H_

#include <cstddef>
#include <utility>

#include "absl/strings/string_view.h"

namespace lamppost {

class ObjectScanner {
 public:
  enum class State { kOpen, kClosed, kInvalid };

  // Returns how many of these bytes belong to the object.
  size_t Scan(absl::string_view bytes) {
    size_t count = 0;
    while (count < bytes.size() && state_ == State::kOpen) Take(bytes[count++]);
    return count;
  }
  State state() const { return state_; }

 private:
  void Take(char c) {
    if (std::exchange(is_escaped_, false)) return;
    if (is_in_string_) {
      is_escaped_ = c == '\\';
      is_in_string_ = c != '"';
      if (c == '\n') state_ = State::kInvalid;  // A quote is missing, so the end would never be found.
    } else if (c == '{') {
      ++depth_;
    } else if (depth_ == 0) {
      state_ = State::kInvalid;
    } else if (c == '"') {
      is_in_string_ = true;
    } else if (c == '}') {
      --depth_;
      if (depth_ == 0) state_ = State::kClosed;
    }
  }

  State state_ = State::kOpen;
  size_t depth_ = 0;
  bool is_in_string_ = false;
  bool is_escaped_ = false;
};

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_HTTP_OBJECT_SCANNER_H_
