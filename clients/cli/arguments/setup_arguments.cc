#include "clients/cli/arguments/setup_arguments.h"

#include <CLI/CLI.hpp>

namespace lamppost::cli {

void AddSetupVerb(CLI::App* app, SetupRequest* request) {
  CLI::App* setup = app->add_subcommand("setup", "Set this host up as a part of a cluster or pair, with TLS");
  CLI::Option* hosts = setup->add_option(
      "HOST", request->hosts,
      "The addresses of the nodes A, B and so on, with :PORT unless that is 8000 [as installed]");
  hosts->delimiter(',');  // As in --node and --peers.
  setup
      ->add_flag("--pair", request->is_pair,
                 "Let one of at most two nodes be the primary; --witness and --redis-port imply it")
      ->needs(hosts);
  setup->add_option("--witness", request->witness, "Let the witness at this third host protect the two nodes")
      ->type_name("HOST")
      ->needs(hosts);
  setup->add_option("--redis-port", request->redis_port, "Serve Redis clients on this port, such as 6379")
      ->check(CLI::Range(1, 65535))
      ->type_name("PORT")
      ->needs(hosts);
  CLI::Option* join =
      setup->add_flag("--join", request->joins, "Ask for the secret that setup has printed at another host");
  setup->add_option("--secret-file", request->secret_file, "Read that secret from FILE instead of asking")
      ->type_name("FILE")
      ->needs(join);
  setup
      ->add_flag("--keep-password", request->keeps_password,
                 "Take the application's password from REDISCLI_AUTH, or else ask for it [generate one]")
      ->excludes(join);
  setup->add_option("--user", request->user, "Name the user as which the application logs in")
      ->type_name("NAME")
      ->capture_default_str()
      ->excludes(join);
  setup->add_option("--id", request->id, "Say which host this is, such as B or W, if NAT hides its address")
      ->type_name("ID");
  setup->footer(
      "Run it as root at one of the nodes. It writes the settings into /etc/lamppost, starts the node and "
      "the "
      "daily backup, and prints the command and the secret for each other host. Run it again to see them "
      "again, "
      "or to add a witness. If a check fails, it changes nothing. See docs/two-hosts.md.");
}

}  // namespace lamppost::cli
