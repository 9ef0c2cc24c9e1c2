#include "tests/sim/drawing.h"

#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "clients/diagram/export.h"
#include "clients/diagram/history.h"
#include "clients/diagram/layout.h"
#include "clients/diagram/svg.h"
#include "nlohmann/json.hpp"
#include "playground/views.h"
#include "tests/sim/play.h"

namespace lamppost::sim {

absl::StatusOr<DrawingFormat> DrawingFormatOf(const std::string& path) {
  if (absl::EndsWith(path, ".svg")) return DrawingFormat::kSvg;
  if (absl::EndsWith(path, ".html")) return DrawingFormat::kHtml;
  if (absl::EndsWith(path, ".shiviz")) return DrawingFormat::kShiviz;
  if (absl::EndsWith(path, ".jsonl")) return DrawingFormat::kJsonl;
  if (absl::EndsWith(path, ".playground")) return DrawingFormat::kPlayground;
  return absl::InvalidArgumentError(absl::StrCat("unknown drawing format: ", path,
                                                 " must end in .svg, .html, .shiviz, .jsonl or .playground"));
}

absl::StatusOr<std::string> Draw(std::vector<diagram::Event> events, DrawingFormat format,
                                 const std::string& title) {
  if (events.empty())
    return absl::InvalidArgumentError("nothing to draw: the selected part of the run has no events");
  if (format == DrawingFormat::kJsonl || format == DrawingFormat::kPlayground)
    return diagram::ToJsonl(events);
  const absl::StatusOr<diagram::History> history = diagram::Build(std::move(events));
  if (!history.ok()) return history.status();
  diagram::DrawOptions options;
  options.title = title;
  options.subtitle = "simulated; virtual times since the beginning of the run";
  switch (format) {
    case DrawingFormat::kSvg:
      return diagram::RenderSvg(*history, options);
    case DrawingFormat::kHtml:
      return diagram::RenderHtml(*history, options);
    default:
      return diagram::ToShiviz(*history, diagram::Quiet::kHidden);
  }
}

namespace {

struct StateRecorder : Observer {
  static constexpr size_t kBytesMax = size_t{128} << 20;

  void OnStopped(NodeIndex node, Loss, size_t) override {
    if (IsRecording()) Add(node, "null");
    recorded.erase(node);
  }

  void OnCommitted(NodeIndex index, const kv::Output& output) override {
    const auto& operations = output.batch.operations();
    const bool changes_data = std::any_of(operations.begin(), operations.end(), [](const auto& operation) {
      return operation.space == kv::Space::kData;
    });
    if (!IsRecording() || !(recorded.insert(index).second || changes_data)) return;
    const Node& node = *world->node(index);
    Add(index, playground::NodeJson(node.replicator(), node.counter(),
                                    node.disk().ScanUndamaged(kv::Space::kData).get(), node.WallMs()));
  }

  // Records each node's final state.
  void OnEnd() override {
    recorded.clear();
    for (NodeIndex node = 0; node < world->plan().machines(); ++node) {
      if (world->node(node)->IsUp()) OnCommitted(node, {});
    }
  }

  bool IsRecording() const {
    const uint64_t now_us = world->scheduler()->now_us();
    return time_range.from_us <= now_us && now_us < time_range.until_us && entries.size() <= kBytesMax;
  }

  void Add(NodeIndex node, const std::string& json) {
    absl::StrAppend(&entries, entries.empty() ? "" : ",", R"({"untilUs":)", world->scheduler()->now_us(),
                    R"(,"id":")", NodeId(node), R"(","node":)", json, "}");
  }

  World* world = nullptr;
  DiagramRecorder::TimeRange time_range;
  std::set<NodeIndex> recorded;  // The nodes whose present process has an entry.
  std::string entries;
};

}  // namespace

absl::StatusOr<std::string> RecordStates(const Plan& plan, DiagramRecorder::TimeRange time_range,
                                         const std::string& title) {
  StateRecorder recorder;
  World world(plan, {&recorder});
  recorder.world = &world;
  recorder.time_range = time_range;
  const Played played{world.Run()};
  if (recorder.entries.size() > StateRecorder::kBytesMax) {
    return absl::ResourceExhaustedError(
        "the run is too large for the playground; shrink it, or select a part with --from-ms and --until-ms");
  }
  nlohmann::json head = {{"title", title}, {"problems", played.IsGood() ? "" : played.DescribeProblems()}};
  for (NodeIndex node = 0; node < plan.machines(); ++node) head["ids"].push_back(NodeId(node));
  return absl::StrCat(R"({"entries":[)", recorder.entries, "],",
                      head.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace).substr(1), "\n");
}

}  // namespace lamppost::sim
