#include "clients/cli/arguments/stream_arguments.h"

#include <algorithm>
#include <string>
#include <vector>

namespace lamppost::cli {
namespace {

auto CountStdinReaders(const Arguments& arguments) {
  std::vector<std::string> files = {arguments.security.token_file, arguments.trace.from_file};
  for (const security::TlsFiles& tls : {arguments.security.files, arguments.redis.tls})
    files.insert(files.end(), {tls.authorities, tls.certificate, tls.key});
  if (arguments.verb == Verb::kLoad || arguments.verb == Verb::kWrite) files.push_back(arguments.file);
  if (arguments.snapshot.action != SnapshotAction::kSave) files.push_back(arguments.snapshot.file);

  std::vector<std::string> values = {arguments.value, arguments.conflicts.keep};
  for (size_t i = 1; arguments.verb == Verb::kMapPut && i < arguments.map.words.size(); i += 2)
    values.push_back(arguments.map.words[i]);
  for (const std::string& word : arguments.functions.params) {
    const size_t equals = word.find('=');
    values.push_back(equals != std::string::npos && word.substr(equals) == "=@-" ? "@-" : word);
  }
  return std::ranges::count(files, "-") + std::ranges::count(values, "-") + std::ranges::count(values, "@-");
}

}  // namespace

absl::Status CheckStreamArguments(const Arguments& arguments) {
  if (arguments.session_file == "-" || arguments.watch_file == "-")
    return absl::InvalidArgumentError("--session cannot be -, because the command updates it; name a file");
  for (const std::string& directory : {arguments.snapshot.data_directory, arguments.rescue.directory,
                                       arguments.tls.directory, arguments.scenario.draw_directory}) {
    if (directory == "-")
      return absl::InvalidArgumentError("DIR cannot be -, which means stdin or stdout; name a directory");
  }
  if (CountStdinReaders(arguments) > 1)
    return absl::InvalidArgumentError("only one argument can be read from stdin; name files for the others");
  return absl::OkStatus();
}

}  // namespace lamppost::cli
