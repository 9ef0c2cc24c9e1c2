// The secret commands.
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "clients/cli/context/context.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/security/commands.h"
#include "clients/cli/security/tls_command.h"
#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/security/secret.h"

namespace lamppost::cli {
namespace {

// The result of a secret command.
struct SecretOutput {
  const char* field;  // Its name in JSON.
  std::string text;   // Whole lines.
};

absl::StatusOr<SecretOutput> DeriveFromSecretFile(const SecretArguments& arguments) {
  using Action = SecretArguments::Action;
  const absl::StatusOr<security::Secrets> secrets = security::ReadSecretFile(arguments.file);
  if (!secrets.ok()) return secrets.status();
  if (arguments.action == Action::kToken) return SecretOutput{"token", secrets->front().AdminToken() + "\n"};
  if (arguments.action == Action::kAuthority) {
    const absl::StatusOr<std::string> pem = security::AuthoritiesOf(*secrets);
    if (!pem.ok()) return pem.status();
    return SecretOutput{"authority", *pem};
  }
  if (secrets->front().is_for_witness()) {
    return InvalidInput(
        reasons::kTlsFileUnusable,
        absl::StrCat(arguments.file, " already contains the secret of a witness; name the file of a node"));
  }
  SecretOutput output = {"secret", ""};
  for (const security::Secret& secret : security::ForWitness(*secrets)) output.text += secret.Text() + "\n";
  return output;
}

absl::StatusOr<SecretOutput> MakeSecretOutput(const SecretArguments& arguments) {
  if (arguments.action == SecretArguments::Action::kNew) {
    const absl::StatusOr<security::Secret> secret = security::Secret::Make();
    if (!secret.ok()) return secret.status();
    return SecretOutput{"secret", secret->Text() + "\n"};
  }
  if (arguments.action != SecretArguments::Action::kUser) return DeriveFromSecretFile(arguments);
  const absl::StatusOr<std::string> token = AddUser(arguments.file, arguments.user, arguments.roles);
  if (!token.ok()) return token.status();
  return SecretOutput{"token", *token + "\n"};
}

}  // namespace

int RunSecret(Context* context) {
  absl::StatusOr<SecretOutput> output = MakeSecretOutput(context->arguments().secret);
  if (!output.ok()) return context->Report(output.status());
  if (context->arguments().format == OutputFormat::kJson) {
    output->text.pop_back();
    output->text = Line({{output->field, output->text}}) + "\n";
  }
  *context->io().out << output->text << std::flush;
  return kExitDone;
}

}  // namespace lamppost::cli
