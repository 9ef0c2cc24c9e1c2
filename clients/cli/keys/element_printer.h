// Prints the elements of a list, a sorted set or a stream for `get`, one page at a time. So a collection of
// any size needs only the memory of one page.
//
// | format | an element is                                                                          |
// | table  | a line with the value, the member and its score, or the id and FIELD=VALUE of an entry |
// | raw    | a line with the same words, unchanged and separated by tabs                            |
// | json   | an item of "elements", as in the lines of `dump`                                       |
//
// Not thread-safe.
#ifndef LAMPPOST_CLIENTS_CLI_KEYS_ELEMENT_PRINTER_H_
#define LAMPPOST_CLIENTS_CLI_KEYS_ELEMENT_PRINTER_H_

#include <cstdint>

#include "clients/cli/arguments/arguments.h"
#include "clients/cli/io/json_output.h"
#include "clients/cli/io/text_output.h"
#include "lamppost/kv/v1/types.pb.h"

namespace lamppost::cli {

class ElementPrinter {
 public:
  // `head`: the members that precede "elements" in JSON. REQUIRES: it is an object with a member.
  ElementPrinter(const Io& io, OutputFormat format, const Json& head);

  void Add(const kv::v1::Elements& page);
  // Completes the output. Do not call it after an error, so that the incomplete JSON shows the interruption.
  void Finish();

  uint64_t count() const { return count_; }

 private:
  const Io io_;
  const OutputFormat format_;
  uint64_t count_ = 0;
};

}  // namespace lamppost::cli

#endif  // LAMPPOST_CLIENTS_CLI_KEYS_ELEMENT_PRINTER_H_
