#include "tests/sim/checks/rescue.h"

#include "absl/strings/str_cat.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/store/rescue.h"
#include "services/kv/core/value/limits.h"

namespace lamppost::sim {

void RescueUndoesNothing::OnSetAside(NodeIndex node) {
  const Disk& disk = facts().node(node).disk();
  const kv::VersionVector applied = kv::ReadState(disk).value_or(kv::State()).version_vector;
  kv::VersionReader versions(&disk);
  for (const auto& [key, writes] : facts().changes()) {
    const auto version = versions.Get(key);
    if (version.ok() && *version && kv::IsClientKey(key))
      readable_.push_back({key, **version, applied, writes.size()});
  }
}

void RescueUndoesNothing::OnStarted(NodeIndex index) {
  const Node& node = facts().node(index);
  if (!node.disk().is_replacement() || node.replica().local_state().incarnation != 0) return;
  if (kv::ReadState(node.disk().undamaged()).ok()) return;
  Compared();
  if (!node.replica().IsFilling())
    Violated(absl::StrCat("node ", NodeId(index), " is empty, but not filling"));
}

void RescueUndoesNothing::OnEnd() {
  const kv::DataState& state = facts().node(0).replica().data_state();
  kv::VersionReader versions(&facts().node(0).disk().undamaged());
  for (const auto& [key, version, applied, earlier_writes] : readable_) {
    const std::optional<kv::Version> held = versions.Get(key).value();
    Compared();
    if (JudgeRescued(key, version, applied, state, held ? &*held : nullptr) != kv::RescueVerdict::kLacked)
      continue;
    const std::vector<const Write*>& writes = facts().changes().at(key);
    for (size_t i = 0; i < writes.size(); ++i) {
      const Timestamp& other = writes[i]->timestamp;
      const bool is_in_effect =
          held ? held->timestamp == other
               : state.version_vector.Covers(other) && facts().IsCollectedExactly(key, other);
      if (is_in_effect &&
          (i >= earlier_writes || facts().Knew(*writes[i], version.timestamp, key).value_or(false)))
        Violated(absl::StrCat("the rescue of ", key, " at ", ToString(version.timestamp), " undoes ",
                              ToString(other)));
    }
  }
}

}  // namespace lamppost::sim
