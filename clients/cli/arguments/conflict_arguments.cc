#include "clients/cli/arguments/conflict_arguments.h"

#include <CLI/CLI.hpp>

#include "absl/strings/str_cat.h"
#include "services/common/options.h"
#include "services/common/text.h"

namespace lamppost::cli {

CLI::App* AddConflictVerbs(CLI::App* app, ConflictArguments* arguments) {
  const auto add_prefix = [arguments](CLI::App* verb, const char* description) {
    return verb
        ->add_option_function<std::string>(
            "--prefix", [arguments](const std::string& prefix) { arguments->prefix = prefix; }, description)
        ->type_name("PREFIX");
  };
  CLI::App* conflicts =
      app->add_subcommand("conflicts", "List and resolve conflicts between concurrent writes");
  add_prefix(conflicts, "Show only the conflicts of keys with PREFIX")->check(AnyTextOrEmpty());
  conflicts->add_flag_callback(
      "--open", [arguments] { arguments->filter = ConflictFilter::kOpen; }, "Show unresolved conflicts only");
  conflicts->add_flag_callback(
      "--watch", [arguments] { arguments->action = ConflictAction::kWatch; },
      "Print conflicts as they occur or are resolved");
  conflicts->footer("All nodes have the same list. For a key named resolve, use: conflicts -- resolve.");

  CLI::App* resolve = conflicts->add_subcommand("resolve", "Resolve conflicts by choosing the value to keep");
  resolve->add_option("KEY", arguments->key)->check(AnyText());
  add_prefix(resolve, "Resolve the conflicts of all keys with PREFIX, instead of one KEY")->check(AnyText());
  resolve
      ->add_flag_callback(
          "--all", [arguments] { arguments->prefix = ""; }, "Resolve the conflicts of all keys")
      ->excludes("--prefix");
  resolve
      ->add_option("--keep", arguments->keep,
                   "The value to keep: loser, winner (the current value), or a new VALUE as for put")
      ->required()
      ->type_name("loser|winner|VALUE")
      ->check(AnyText());
  resolve
      ->add_option("--loser", arguments->loser,
                   "Resolve only the conflict that VERSION lost, such as 25@B.1 [all open conflicts]")
      ->type_name("VERSION");
  resolve
      ->add_flag(
          "--force", arguments->is_forced,
          "Replace the value of KEY, or of the selected element, even if it has changed since the conflict")
      ->excludes("--prefix", "--all");
  resolve->final_callback([arguments] { arguments->action = ConflictAction::kResolve; });
  // Last, because CLI11 2.7 rejects a positional argument whose name the parent command already has.
  conflicts->add_option("KEY", arguments->key, "Show the conflicts of this key in detail")->check(AnyText());
  return resolve;
}

absl::Status CheckConflictArguments(const ConflictArguments& arguments) {
  if (arguments.prefix && !arguments.key.empty())
    return absl::InvalidArgumentError("conflicts takes either a KEY or --prefix (or --all)");
  if (arguments.action == ConflictAction::kWatch &&
      (arguments.filter == ConflictFilter::kOpen || arguments.prefix))
    return absl::InvalidArgumentError("conflicts --watch takes neither --open nor --prefix");
  if (arguments.action != ConflictAction::kResolve) return absl::OkStatus();
  if (!arguments.prefix && arguments.key.empty())
    return absl::InvalidArgumentError("conflicts resolve needs a KEY, --prefix or --all");
  const bool keeps_a_side = arguments.keep == "winner" || arguments.keep == "loser";
  const std::string meant = keeps_a_side ? "" : NearestName(arguments.keep, {"winner", "loser"});
  if (!meant.empty()) {
    return absl::InvalidArgumentError(
        absl::StrCat("--keep ", arguments.keep, " would write that word as the value (did you mean ", meant,
                     "?); to write it, use put, and then --keep winner"));
  }
  if (arguments.prefix && (!keeps_a_side || !arguments.loser.empty()))
    return absl::InvalidArgumentError(
        "--prefix and --all need --keep winner or --keep loser, and take no --loser");
  return absl::OkStatus();
}

}  // namespace lamppost::cli
