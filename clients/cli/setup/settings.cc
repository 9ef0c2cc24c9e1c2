#include "clients/cli/setup/settings.h"

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"

namespace lamppost::cli {

Settings ParseSettings(absl::string_view text) {
  Settings settings;
  for (const absl::string_view line : absl::StrSplit(text, '\n')) {
    const size_t equals = line.find('=');
    if (equals == line.npos) continue;
    const absl::string_view name = absl::StripAsciiWhitespace(line.substr(0, equals));
    absl::string_view value = absl::StripAsciiWhitespace(line.substr(equals + 1));
    if (name.empty() || name[0] == '#' || name[0] == ';') continue;
    if (value.size() >= 2 && (value[0] == '"' || value[0] == '\'') && value.back() == value[0])
      value = value.substr(1, value.size() - 2);
    settings[std::string(name)] = std::string(value);
  }
  return settings;
}

std::string WithSetting(absl::string_view text, absl::string_view name, absl::string_view value) {
  if (ParseSettings(text)[std::string(name)] == value) return std::string(text);
  std::string result;
  for (const absl::string_view line : absl::StrSplit(absl::StripTrailingAsciiWhitespace(text), '\n')) {
    if (!ParseSettings(line).contains(std::string(name))) absl::StrAppend(&result, line, "\n");
  }
  return absl::StrCat(result, name, "=", value, "\n");
}

}  // namespace lamppost::cli
