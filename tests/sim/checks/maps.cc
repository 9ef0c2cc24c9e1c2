#include "tests/sim/checks/maps.h"

#include "absl/algorithm/container.h"
#include "absl/strings/str_cat.h"

namespace lamppost::sim {
namespace {

// Returns what a client's write has done to the field, or null.
const FieldEdit* FindFieldEdit(const Write& write, const std::string& key, absl::string_view field) {
  const Edit* const edit = write.Find(key)->edit;
  if (edit == nullptr) return nullptr;
  const auto it = absl::c_find_if(edit->fields, [&](const FieldEdit& one) { return one.field == field; });
  return it == edit->fields.end() ? nullptr : &*it;
}

}  // namespace

bool DeletedFieldsStayDeleted::WasDeleted(const Write& write, const std::string& key,
                                          absl::string_view field) const {
  return absl::c_any_of(facts().changes().at(key), [&](const Write* later) {
    if (later->internal || !later->committed || later->gone || later->number <= write.number) return false;
    const FieldEdit* const edit = FindFieldEdit(*later, key, field);
    const bool deletes = edit != nullptr ? edit->IsDeletion() : !later->Find(key)->value;
    return deletes && later->version_vector.Covers(write.timestamp);
  });
}

bool DeletedFieldsStayDeleted::HasUndeletedWrite(const std::string& key, const kv::Field& field) const {
  return absl::c_any_of(facts().changes().at(key), [&](const Write* write) {
    const FieldEdit* const edit = FindFieldEdit(*write, key, field.name);
    return edit != nullptr && (edit->delta || edit->value == field.ToValue()) &&
           !WasDeleted(*write, key, field.name);
  });
}

// I4 checks that all nodes have the same data.
void DeletedFieldsStayDeleted::OnEnd() {
  for (const auto& [key, writes] : facts().changes()) {
    const Write::Change* const held = facts().HeldChange(0, key);
    if (held == nullptr || !held->value || !kv::HasFields(held->value->kind) || facts().IsRotten(key))
      continue;
    for (const kv::Field& field : kv::FieldsOf(held->value->bytes)) {
      Compared();
      if (HasUndeletedWrite(key, field)) continue;
      Violated(absl::StrCat(key, " ends as ", kv::ToString(*held->value), ", although ", field.name,
                            " was deleted"));
    }
  }
}

}  // namespace lamppost::sim
