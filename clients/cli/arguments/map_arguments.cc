#include "clients/cli/arguments/map_arguments.h"

#include <CLI/CLI.hpp>

#include "absl/strings/str_cat.h"
#include "services/common/text.h"

namespace lamppost::cli {

void AddMapVerbs(CLI::App* app, std::string* key, MapArguments* arguments) {
  const auto add = [key](CLI::App* parent, const char* name, const char* description) {
    CLI::App* verb = parent->add_subcommand(name, description);
    verb->add_option("KEY", *key)->required();
    return verb;
  };
  CLI::App* map = app->add_subcommand("map", "Change and read the fields of a map");
  map->require_subcommand(1);
  map->footer("Concurrent changes of different fields all stay. The expiry belongs to the whole key.");
  add(map, "put", "Set fields, and create the map if the key has no value")
      ->add_option("FIELD_VALUE", arguments->words, "Pairs of a field and its value, which is as for put")
      ->required();
  add(map, "get", "Print all or some fields; with one FIELD, only its value")
      ->add_option("FIELD", arguments->words, "Exit with 1 if one of these fields is missing [all fields]");
  add(map, "del", "Delete fields; the key goes with its last field")
      ->add_option("FIELD", arguments->words)
      ->required();
  add(map, "incr", "Add to a field, and print its new value")
      ->add_option("FIELD", arguments->field)
      ->required();

  CLI::App* set = app->add_subcommand("set", "Change and read the members of a set");
  set->require_subcommand(1);
  set->footer(
      "Of two concurrent changes of a member, the later one wins. The expiry belongs to the whole key.");
  add(set, "add", "Add members, and create the set if the key has no value")
      ->add_option("MEMBER", arguments->words)
      ->required();
  add(set, "get", "Print all or some members")
      ->add_option("MEMBER", arguments->words,
                   "Exit with 1 if one of these members is missing [all members]");
  add(set, "del", "Delete members; the key goes with its last member")
      ->add_option("MEMBER", arguments->words)
      ->required();
}

absl::Status CheckMapPutArguments(const MapArguments& arguments) {
  const std::vector<std::string>& words = arguments.words;
  if (words.size() % 2 != 0) {
    return absl::InvalidArgumentError(absl::StrCat(
        "the field '", Printable(words.back()), "' has no value: map put KEY FIELD VALUE [FIELD VALUE]..."));
  }
  return absl::OkStatus();
}

}  // namespace lamppost::cli
