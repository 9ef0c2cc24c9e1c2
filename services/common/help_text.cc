#include "services/common/help_text.h"

#include <sys/ioctl.h>
#include <unistd.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <cstdlib>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"

namespace lamppost {
namespace {

struct HelpRow {
  std::string label;  // Such as "--durability sync|interval".
  std::string text;
};

struct HelpSection {
  std::string title;
  std::vector<HelpRow> rows;
};

// Continues `line` with the words of `text`. Each further line begins with `indent` spaces.
std::string Wrap(std::string line, absl::string_view text, size_t indent, size_t columns) {
  std::string lines;
  bool has_word = false;
  for (const absl::string_view word : absl::StrSplit(text, ' ', absl::SkipEmpty())) {
    if (has_word && line.size() + 1 + word.size() > columns) {
      absl::StrAppend(&lines, line, "\n");
      line.assign(indent, ' ');
      has_word = false;
    }
    absl::StrAppend(&line, has_word ? " " : "", word);
    has_word = true;
  }
  return absl::StrCat(lines, line, "\n");
}

// Wraps each paragraph anew. Keeps empty and indented lines.
std::string Reflow(absl::string_view text, size_t columns) {
  std::string lines;
  std::string paragraph;
  for (const absl::string_view line : absl::StrSplit(text, '\n')) {
    if (!line.empty() && line[0] != ' ') {
      absl::StrAppend(&paragraph, " ", line);
      continue;
    }
    if (!paragraph.empty()) lines += Wrap("", std::exchange(paragraph, ""), 0, columns);
    absl::StrAppend(&lines, line, "\n");
  }
  return paragraph.empty() ? lines : lines + Wrap("", paragraph, 0, columns);
}

// Returns "KEY", "--insecure" or "-o, --output table|json|raw".
std::string LabelOf(const CLI::Option& option) {
  const std::string choices = absl::StrJoin(ChoicesOf(option), "|");
  if (option.get_positional()) return choices.empty() ? option.get_name(/*positional=*/true) : choices;
  std::vector<std::string> names;
  for (const std::string& name : option.get_snames()) names.push_back("-" + name);
  for (const std::string& name : option.get_lnames()) names.push_back("--" + name);
  const std::string label = absl::StrJoin(names, ", ");
  if (option.get_items_expected_max() == 0) return label;
  const std::string type = option.get_type_name();  // CLI11 appends its checks after a colon.
  return absl::StrCat(label, " ", choices.empty() ? type.substr(0, type.find(':')) : choices);
}

HelpRow RowOf(const CLI::Option& option) {
  std::string text = option.get_description();
  const bool has_default = option.get_items_expected_max() != 0 && !option.get_default_str().empty();
  if (has_default) absl::StrAppend(&text, " [", option.get_default_str(), "]");
  if (!option.get_envname().empty()) absl::StrAppend(&text, " ($", option.get_envname(), ")");
  return {LabelOf(option), text};
}

std::vector<const CLI::App*> SubcommandsOf(const CLI::App& command) {
  return command.get_subcommands([](const CLI::App*) { return true; });
}

// Returns a line such as "lamppost map get [OPTIONS] KEY [FIELD...]".
std::string UsageOf(const CLI::App& command) {
  std::string usage = command.get_name();
  for (const CLI::App* parent = command.get_parent(); parent != nullptr; parent = parent->get_parent())
    usage = absl::StrCat(parent->get_name(), " ", usage);
  std::string arguments;
  for (const CLI::Option* option : command.get_options()) {
    if (option->get_positional()) {
      const std::string label = LabelOf(*option) + (option->get_items_expected_max() > 1 ? "..." : "");
      absl::StrAppend(&arguments, " ", option->get_required() ? label : absl::StrCat("[", label, "]"));
    } else if (option->get_required()) {
      absl::StrAppend(&usage, " ", LabelOf(*option));
    }
  }
  if (!SubcommandsOf(command).empty())
    absl::StrAppend(&arguments, command.get_require_subcommand_min() > 0 ? " COMMAND" : " [COMMAND]");
  return absl::StrCat(usage, " [OPTIONS]", arguments);
}

void AddRow(const std::string& title, HelpRow row, std::vector<HelpSection>* sections) {
  auto section = std::find_if(sections->begin(), sections->end(),
                              [&title](const HelpSection& each) { return each.title == title; });
  if (section == sections->end()) section = sections->insert(section, HelpSection{title, {}});
  section->rows.push_back(std::move(row));
}

// The names of CLI11's default groups are in capitals in its current versions.
std::vector<HelpSection> SectionsOf(const CLI::App& command) {
  std::vector<HelpSection> sections;
  for (const CLI::Option* option : command.get_options()) {
    if (option->get_positional() && !option->get_description().empty())
      AddRow("Arguments", RowOf(*option), &sections);
  }
  for (const CLI::App* each : SubcommandsOf(command)) {
    const bool has_group = !absl::EqualsIgnoreCase(each->get_group(), "Subcommands");
    const std::string description = each->get_description();
    AddRow(has_group ? each->get_group() : "Commands",
           {each->get_name(), description.substr(0, description.find('\n'))}, &sections);
  }
  HelpSection others = {"Options", {}};
  for (const CLI::Option* option : command.get_options()) {
    if (option->get_positional() || option == command.get_help_ptr()) continue;
    if (absl::EqualsIgnoreCase(option->get_group(), others.title)) {
      others.rows.push_back(RowOf(*option));
    } else {
      AddRow(option->get_group(), RowOf(*option), &sections);
    }
  }
  others.rows.push_back({"-h, --help", "Show this help"});
  sections.push_back(std::move(others));
  return sections;
}

// The texts of a section begin in one column. A label that is too long for it gets a line of its own.
std::string Render(const HelpSection& section, size_t columns) {
  constexpr size_t kMargin = 2;
  const size_t indent_max = std::min<size_t>(columns * 3 / 8, 32);
  size_t indent = 0;
  for (const HelpRow& row : section.rows)
    indent = std::max(indent, std::min(kMargin + row.label.size() + kMargin, indent_max));
  std::string lines = absl::StrCat(section.title, ":\n");
  for (const HelpRow& row : section.rows) {
    std::string line = std::string(kMargin, ' ') + row.label;
    if (line.size() + kMargin > indent) absl::StrAppend(&lines, std::exchange(line, ""), "\n");
    line.resize(indent, ' ');
    lines += Wrap(line, row.text, indent, columns);
  }
  return lines;
}

}  // namespace

size_t HelpColumns() {
  size_t columns = 0;
  const char* const variable = std::getenv("COLUMNS");
  if (variable == nullptr || !absl::SimpleAtoi(variable, &columns)) {
    winsize terminal = {};
    columns = ioctl(STDOUT_FILENO, TIOCGWINSZ, &terminal) == 0 ? terminal.ws_col : 0;
  }
  return columns == 0 ? 80 : std::clamp<size_t>(columns, 40, 120);
}

std::string HelpText(const CLI::App& command, size_t columns) {
  const std::string usage = "Usage: ";
  std::string text = absl::StrCat(Reflow(command.get_description(), columns), "\n",
                                  Wrap(usage, UsageOf(command), usage.size(), columns));
  for (const HelpSection& section : SectionsOf(command))
    absl::StrAppend(&text, "\n", Render(section, columns));
  if (!command.get_footer().empty()) absl::StrAppend(&text, "\n", Reflow(command.get_footer(), columns));
  return text;
}

// CLI11 shows them as "FORMAT:{table,json,raw}".
std::vector<std::string> ChoicesOf(const CLI::Option& option) {
  const std::string type = option.get_type_name();
  const size_t begin = type.find('{');
  const size_t end = type.find('}', begin);
  if (end == std::string::npos) return {};
  return absl::StrSplit(type.substr(begin + 1, end - begin - 1), ',', absl::SkipEmpty());
}

}  // namespace lamppost
