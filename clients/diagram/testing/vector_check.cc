#include "clients/diagram/testing/vector_check.h"

#include <algorithm>
#include <cstdint>
#include <iterator>
#include <map>
#include <utility>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"

namespace lamppost::diagram {
namespace {

// A node and the number of its process, from 1: "A" is (A, 1), "A/2" is (A, 2).
using Process = std::pair<std::string, uint64_t>;
using Vector = std::map<Process, uint64_t>;

Process ProcessOf(const History& history, const std::string& key) {
  const size_t slash = key.rfind('/');
  uint64_t number = 0;
  if (slash == std::string::npos || history.LaneOf(key).has_value() ||
      !absl::SimpleAtoi(key.substr(slash + 1), &number)) {
    return {key, 1};
  }
  return {key.substr(0, slash), number};
}

void Raise(Vector& vector, const Vector& by) {
  for (const auto& [process, count] : by) {
    uint64_t& own = vector[process];
    own = std::max(own, count);
  }
}

bool IsAtMost(const Vector& a, const Vector& b) {
  return std::all_of(a.begin(), a.end(), [&b](const auto& entry) {
    const auto other = b.find(entry.first);
    return entry.second == 0 || (other != b.end() && other->second >= entry.second);
  });
}

class Checker {
 public:
  explicit Checker(const History& history) : history_(history), carriers_(history.lanes.size()) { Read(); }

  // Vectors must grow within a lane. Then the vectors that are at most a given one are the first ones of
  // their lane, so it suffices to check the last that should be among them and the first that should not.
  std::vector<std::string> Check() {
    for (const std::vector<size_t>& lane : carriers_) {
      for (size_t i = 1; i < lane.size(); ++i) {
        if (!IsAtMost(vectors_[lane[i - 1]], vectors_[lane[i]]))
          Report(lane[i], "does not cover", lane[i - 1]);
        if (IsAtMost(vectors_[lane[i]], vectors_[lane[i - 1]]))
          Report(lane[i - 1], "wrongly covers", lane[i]);
      }
    }
    for (size_t point = 0; point < history_.points.size(); ++point) {
      if (history_.points[point].event.vector.empty()) continue;
      for (const std::vector<size_t>& lane : carriers_) CheckAgainst(point, lane);
    }
    if (differences_ > lines_.size()) {
      lines_.push_back(absl::StrCat("and ", differences_ - lines_.size(), " more"));
    }
    return std::move(lines_);
  }

 private:
  void Read();
  void CheckAgainst(size_t point, const std::vector<size_t>& lane);

  void Report(size_t point, absl::string_view error, size_t other) {
    if (differences_++ >= History::kViolationsMax) return;
    lines_.push_back(absl::StrCat("the vector clock of '", Describe(history_.points[point]), "' ", error,
                                  " '", Describe(history_.points[other]), "'"));
  }

  const History& history_;
  std::vector<std::vector<size_t>> carriers_;  // For each lane, its points with a vector.
  std::vector<Vector> vectors_;                // For each point.
  size_t differences_ = 0;
  std::vector<std::string> lines_;
};

// Adds to each vector what earlier processes of the same nodes knew, because a later process continues with
// their data.
void Checker::Read() {
  vectors_.resize(history_.points.size());
  std::map<Process, Vector> last;  // For each process, the vector of its latest event.
  for (size_t index = 0; index < history_.points.size(); ++index) {
    const Point& point = history_.points[index];
    if (point.event.vector.empty()) continue;
    carriers_[point.lane].push_back(index);
    Vector& vector = vectors_[index];
    for (const auto& [key, count] : point.event.vector) vector[ProcessOf(history_, key)] = count;
    const Vector given = vector;
    for (const auto& [process, count] : given) {
      if (process.second < 2 || count == 0) continue;
      const auto before = std::make_reverse_iterator(last.lower_bound(process));
      if (before != last.rend() && before->first.first == process.first) Raise(vector, before->second);
    }
    // The event's own process is the newest one of its node in the vector.
    const auto own = vector.upper_bound({history_.lanes[point.lane].node, UINT64_MAX});
    if (own != vector.begin() && std::prev(own)->first.first == point.event.node) {
      last[std::prev(own)->first] = vector;
    }
  }
}

void Checker::CheckAgainst(size_t point, const std::vector<size_t>& lane) {
  if (lane.empty() || history_.points[lane[0]].lane == history_.points[point].lane) return;
  const auto after = std::partition_point(lane.begin(), lane.end(), [&](size_t other) {
    return RelationOf(history_, point, other) == Relation::kPast;
  });
  if (after != lane.begin() && !IsAtMost(vectors_[*std::prev(after)], vectors_[point])) {
    Report(point, "does not cover", *std::prev(after));
  }
  if (after != lane.end() && IsAtMost(vectors_[*after], vectors_[point]))
    Report(point, "wrongly covers", *after);
}

}  // namespace

Relation RelationOf(const History& history, size_t point, size_t other) {
  if (point == other) return Relation::kSelf;
  const Point& a = history.points[point];
  const Point& b = history.points[other];
  if (a.seen[b.lane] > b.place) return Relation::kPast;
  return b.seen[a.lane] > a.place ? Relation::kFuture : Relation::kConcurrent;
}

std::vector<std::string> CheckVectors(const History& history) {
  return Checker(history).Check();
}

}  // namespace lamppost::diagram
