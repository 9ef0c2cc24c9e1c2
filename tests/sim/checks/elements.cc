#include "tests/sim/checks/elements.h"

#include "absl/algorithm/container.h"
#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "services/kv/core/store/transaction.h"
#include "services/kv/core/testing/store_audit.h"
#include "tests/sim/transactions.h"

namespace lamppost::sim {

bool RemovedElementsStayRemoved::WasEnded(const Write& write, const std::string& stored_key) const {
  const std::string key(kv::OwnerOf(stored_key));
  return absl::c_any_of(facts().changes().at(key), [&](const Write* later) {
    if (later->internal || later->number <= write.number || !facts().MustBeKept(*later)) return false;
    const Write::Change& header = *later->Find(key);
    const Write::Change* const element = later->Find(stored_key);
    const Write::Change* const replaced =
        header.replaced ? facts().FindChange(*header.replaced, key) : nullptr;
    const bool had_expired =
        replaced != nullptr && replaced->value && !replaced->ReadAt(later->unix_ms).value;
    const bool ends = header.edit->IsBase() || had_expired || (element != nullptr && !element->value);
    return ends && later->version_vector.Covers(write.timestamp);
  });
}

// I4 checks that all nodes have the same data.
void RemovedElementsStayRemoved::OnEnd() {
  kv::Transaction transaction(&facts().node(0).disk().undamaged(), nullptr, /*now_unix_ms=*/0);
  for (const auto& [key, writes] : facts().changes()) {
    if (facts().ElementsOf(key).empty() || facts().IsRotten(key)) continue;
    const model::Reading content = ReadWhole(key, &transaction);
    if (!content.value || !kv::IsCollection(content.value->kind)) continue;
    for (const kv::Field& field : kv::FieldsOf(content.value->bytes)) {
      Compared();
      const std::string stored_key = kv::EncodeElementKey({key, content.value->kind, field.name});
      const auto is_source = [&](const Write* write) {
        const Edit* const edit = write->Find(stored_key)->edit;
        return edit != nullptr && (edit->verb == model::Verb::kIncrement || edit->value == field.ToValue()) &&
               !WasEnded(*write, stored_key);
      };
      if (absl::c_any_of(facts().changes().at(stored_key), is_source)) continue;
      Violated(absl::StrCat(key, " ends as ", ToString(content), ", although ", absl::CHexEscape(field.name),
                            " was removed"));
    }
  }
}

void IndexesAreExact::OnCommitted(NodeIndex node, const kv::Output& output) {
  constexpr uint64_t kCommitsForAnAudit = 32;
  const auto is_of_index = [](const auto& operation) { return operation.space == kv::Space::kIndex; };
  if (absl::c_none_of(output.batch.operations(), is_of_index) || ++commits_ % kCommitsForAnAudit != 0) return;
  Compared();
  const std::string flaw = kv::testing::Audit(facts().node(node).disk().undamaged());
  if (!flaw.empty()) Violated(absl::StrCat("the store of node ", NodeId(node), ": ", flaw));
}

}  // namespace lamppost::sim
