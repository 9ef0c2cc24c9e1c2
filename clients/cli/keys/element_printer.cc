#include "clients/cli/keys/element_printer.h"

#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/strip.h"
#include "clients/cli/io/elements_json.h"
#include "clients/cli/keys/key_commands.h"

namespace lamppost::cli {
namespace {

std::vector<Cell> ElementRow(kv::v1::ValueType type, std::vector<kv::v1::Value> words, bool abridges) {
  std::vector<std::string> texts;
  for (kv::v1::Value& word : words) {
    if (abridges) Abridge(&word);
    texts.push_back(Printable(RawValue(word)));
  }
  if (type != kv::v1::VALUE_TYPE_STREAM) return std::vector<Cell>(texts.begin(), texts.end());
  std::vector<std::string> fields;
  for (size_t i = 1; i + 1 < texts.size(); i += 2)
    fields.push_back(absl::StrCat(texts[i], "=", texts[i + 1]));
  return {Cell(texts[0]), Cell(absl::StrJoin(fields, " "))};
}

}  // namespace

ElementPrinter::ElementPrinter(const Io& io, OutputFormat format, const Json& head)
    : io_(io), format_(format) {
  if (format_ == OutputFormat::kJson) *io_.out << absl::StripSuffix(Line(head), "}") << ",\"elements\":[";
}

void ElementPrinter::Add(const kv::v1::Elements& page) {
  const auto add_raw = [](std::string* out, const kv::v1::Value& word) { out->append(RawValue(word)); };
  TextTable table;
  for (const kv::v1::Element& element : page.elements()) {
    if (format_ == OutputFormat::kJson) {
      *io_.out << (count_ == 0 ? "" : ",") << Line(ElementJson(page.type(), element));
    } else if (format_ == OutputFormat::kRaw) {
      *io_.out << absl::StrJoin(ElementWords(page.type(), element), "\t", add_raw) << "\n";
    } else {
      table.Add(ElementRow(page.type(), ElementWords(page.type(), element), AbridgesValues(io_, format_)));
    }
    ++count_;
  }
  *io_.out << table.Render(io_.out_colour) << std::flush;
}

void ElementPrinter::Finish() {
  if (format_ == OutputFormat::kJson) *io_.out << "]}\n" << std::flush;
}

}  // namespace lamppost::cli
