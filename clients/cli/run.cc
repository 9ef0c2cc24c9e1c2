#include "clients/cli/run.h"

#include "clients/cli/arguments/arguments.h"
#include "clients/cli/context/context.h"

namespace lamppost::cli {

int Run(int argc, const char* const* argv, const Io& io) {
  const ParsedArguments parsed = ParseArguments(argc, argv);
  *io.out << parsed.output << std::flush;
  *io.err << parsed.error << std::flush;
  if (!parsed.arguments) return parsed.exit_code;
  Context context(*parsed.arguments, io);
  if (const absl::Status status = context.OpenSecurity(); !status.ok()) {
    return context.ReportUsage(status.message());
  }
  if (const absl::Status status = context.OpenSession(); !status.ok()) {
    return context.ReportUsage(status.message());
  }
  const int exit_code = parsed.arguments->run(&context);
  context.SaveSession();
  return exit_code;
}

}  // namespace lamppost::cli
