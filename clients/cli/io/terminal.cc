#include "clients/cli/io/terminal.h"

#include <termios.h>
#include <unistd.h>

#include <cerrno>
#include <csignal>

namespace lamppost::cli {
namespace {

// Returns nothing at the end of the input.
std::optional<cc_t> ReadKey(int fd) {
  cc_t key = 0;
  ssize_t bytes = 0;
  do {
    bytes = read(fd, &key, 1);
  } while (bytes < 0 && errno == EINTR);
  return bytes == 1 ? std::optional(key) : std::nullopt;
}

// A character of UTF-8 may have several bytes.
void EraseLastCharacter(std::string* line) {
  while (!line->empty() && (line->back() & 0xC0) == 0x80) line->pop_back();
  if (!line->empty()) line->pop_back();
}

}  // namespace

// While the kernel edits a line (ICANON), it drops all but the first 4095 bytes. So this function edits the
// line itself. It also handles the interrupt, which would otherwise leave the terminal without an echo.
std::optional<std::string> ReadHiddenLine(int fd, absl::string_view prompt, std::ostream* out) {
  termios before = {};
  if (tcgetattr(fd, &before) != 0) return std::nullopt;
  termios hidden = before;
  hidden.c_lflag &= ~tcflag_t{ECHO | ICANON | ISIG};
  hidden.c_cc[VMIN] = 1;
  hidden.c_cc[VTIME] = 0;
  tcsetattr(fd, TCSANOW, &hidden);
  *out << prompt << std::flush;
  std::string line;
  std::optional<cc_t> key;
  while ((key = ReadKey(fd)) && key != '\n' && key != before.c_cc[VINTR] && key != before.c_cc[VEOF]) {
    if (key == before.c_cc[VERASE]) {
      EraseLastCharacter(&line);
    } else if (key == before.c_cc[VKILL]) {
      line.clear();
    } else {
      line.push_back(static_cast<char>(*key));
    }
  }
  tcsetattr(fd, TCSANOW, &before);
  *out << '\n' << std::flush;
  if (key == before.c_cc[VINTR]) std::raise(SIGINT);
  return key == '\n' ? std::optional(line) : std::nullopt;
}

}  // namespace lamppost::cli
