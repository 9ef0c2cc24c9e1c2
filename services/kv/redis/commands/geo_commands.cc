// The geo commands. A geo set is a sorted set with the scores of geo.h.
//
// A function that returns nothing or false has replied with an error.

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "services/kv/core/store/collection_index.h"
#include "services/kv/redis/commands/collection_command.h"
#include "services/kv/redis/commands/geo.h"
#include "services/kv/redis/commands/sorted_set_commands.h"

namespace lamppost::kv::redis {
namespace {

std::optional<double> ParseNumber(const Call& call, size_t index, absl::string_view error) {
  const std::optional<double> number = ParseReal<double>(call.request[index]);
  if (!number) call.reply.Error(error);
  return number;
}

// Reads a longitude and a latitude.
std::optional<GeoPoint> ParsePoint(const Call& call, size_t index) {
  const std::optional<double> longitude = ParseNumber(call, index, kNotAFloat);
  const std::optional<double> latitude = longitude ? ParseNumber(call, index + 1, kNotAFloat) : std::nullopt;
  if (!latitude) return std::nullopt;
  if (const GeoPoint point = {*longitude, *latitude}; point.IsOnMap()) return point;
  call.reply.Error(absl::StrFormat("ERR invalid longitude,latitude pair %f,%f", *longitude, *latitude));
  return std::nullopt;
}

// Returns the metres of a unit.
std::optional<double> ParseUnit(const Call& call, size_t index) {
  for (const auto& [name, metres] : {std::pair("m", 1.0), {"km", 1000}, {"ft", 0.3048}, {"mi", 1609.34}}) {
    if (call.Is(index, name)) return metres;
  }
  call.reply.Error("ERR unsupported unit provided. please use M, KM, FT, MI");
  return std::nullopt;
}

// Does not reply.
std::optional<GeoPoint> FindPoint(const Collection& set, absl::string_view name) {
  const std::optional<double> score = FindScore(set, name);
  return score ? std::make_optional(GeoPoint::FromScore(*score)) : std::nullopt;
}

void ReplyPoint(const Call& call, const GeoPoint& point) {
  call.reply.Array(2);
  call.reply.Decimal(DecimalText(point.longitude));
  call.reply.Decimal(DecimalText(point.latitude));
}

void ReplyDistance(const Call& call, double distance) {
  call.reply.Bulk(absl::StrFormat("%.4f", std::nearbyint(distance * 1e4) / 1e4));
}

// Like ZADD, it also writes a member that stays where it is.
void GeoAdd(const Call& call) {
  bool nx = false, xx = false, ch = false;
  size_t first = 2;
  for (; first < call.request.size(); ++first) {
    if (!call.Is(first, "nx") && !call.Is(first, "xx") && !call.Is(first, "ch")) break;
    (call.Is(first, "nx") ? nx : call.Is(first, "xx") ? xx : ch) = true;
  }
  const size_t words = call.request.size() - first;
  if (words == 0 || words % 3 != 0 || (nx && xx)) return call.reply.Error(kSyntaxError);
  std::vector<ScoredMember> given;
  for (size_t i = first; i < call.request.size(); i += 3) {
    const std::optional<GeoPoint> point = ParsePoint(call, i);
    if (!point) return;
    given.push_back({point->Score(), call.request[i + 2]});
  }
  Collection* const set = Open(call, 1, kSortedSet);
  if (set == nullptr) return;
  int64_t count = 0;
  for (const auto& [score, name] : given) {
    const std::optional<double> old = FindScore(*set, name);
    if (old ? nx : xx) continue;
    PutScore(set, name, score);
    if (!old || (ch && score != *old)) ++count;
  }
  call.reply.Integer(count);
}

void GeoPos(const Call& call, Collection* set) {
  call.reply.Array(call.request.size() - 2);
  for (size_t i = 2; i < call.request.size(); ++i) {
    const std::optional<GeoPoint> point = FindPoint(*set, call.request[i]);
    point ? ReplyPoint(call, *point) : call.reply.NullArray();
  }
}

void GeoHash(const Call& call, Collection* set) {
  call.reply.Array(call.request.size() - 2);
  for (size_t i = 2; i < call.request.size(); ++i) {
    const std::optional<GeoPoint> point = FindPoint(*set, call.request[i]);
    point ? call.reply.Bulk(point->Geohash()) : call.reply.Null();
  }
}

void GeoDist(const Call& call) {
  if (call.request.size() > 5) return call.reply.Error(kSyntaxError);
  const std::optional<double> unit = call.request.size() == 5 ? ParseUnit(call, 4) : 1;
  const Collection* const set = unit ? Open(call, 1, kSortedSet) : nullptr;
  if (set == nullptr) return;
  const std::optional<GeoPoint> from = FindPoint(*set, call.request[2]);
  const std::optional<GeoPoint> to = FindPoint(*set, call.request[3]);
  from&& to ? ReplyDistance(call, from->DistanceTo(*to) / *unit) : call.reply.Null();
}

// One call of GEOSEARCH, GEOSEARCHSTORE, or an older command whose name begins with GEORADIUS.
class GeoSearch {
 public:
  enum class Form { kSearch, kSearchStore, kRadius, kRadiusReadOnly };

  GeoSearch(const Call& call, Form form, const Collection& set)
      : call_(call), form_(form), set_(set), store_index_(form == Form::kSearchStore ? 1 : 0) {}

  // Each of these reads arguments from this index on.
  bool ReadPoint(size_t index) {
    const std::optional<GeoPoint> point = ParsePoint(call_, index);
    if (point) area_.centre = *point;
    return has_point_ = point.has_value();
  }

  // A missing key is no error.
  bool ReadMember(size_t index) {
    const std::optional<GeoPoint> point = FindPoint(set_, call_.request[index]);
    if (!point && set_.size() > 0) return Fail("ERR could not decode requested zset member");
    if (point) area_.centre = *point;
    return has_member_ = true;
  }

  bool ReadRadius(size_t index) {
    const std::optional<double> radius = ParseNumber(call_, index, "ERR need numeric radius");
    if (!radius) return false;
    if (*radius < 0) return Fail("ERR radius cannot be negative");
    has_radius_ = true;
    return ReadUnit(index + 1, *radius, *radius);
  }

  // Reads the remaining arguments, and completes the command.
  void Run(size_t first_option) {
    for (size_t i = first_option; i < call_.request.size(); ++i) {
      if (!ReadOption(&i)) return;
    }
    if (!CheckOptions()) return;
    const std::vector<Match> matches = Find();
    store_index_ == 0 ? Show(matches) : Store(matches);
  }

 private:
  struct Match {
    ScoredMember member;
    double distance;  // In metres.
  };

  bool Fail(absl::string_view error) const {
    call_.reply.Error(error);
    return false;
  }

  // Whether options give the area.
  bool IsSearch() const { return form_ == Form::kSearch || form_ == Form::kSearchStore; }
  int DetailCount() const { return with_distance_ + with_hash_ + with_point_; }

  bool ReadUnit(size_t index, double half_width, double half_height) {
    const std::optional<double> unit = ParseUnit(call_, index);
    if (!unit) return false;
    unit_ = *unit;
    area_.half_width = half_width * unit_;
    area_.half_height = half_height * unit_;
    return true;
  }

  bool ReadBox(size_t index) {
    const std::optional<double> width = ParseNumber(call_, index, "ERR need numeric width");
    if (!width) return false;
    const std::optional<double> height = ParseNumber(call_, index + 1, "ERR need numeric height");
    if (!height) return false;
    if (*width < 0 || *height < 0) return Fail("ERR height or width cannot be negative");
    area_.is_box = true;
    return ReadUnit(index + 2, *width / 2, *height / 2);
  }

  bool ReadCount(size_t index) {
    const std::optional<int64_t> count = call_.Integer(index);
    if (!count) return false;
    if (*count <= 0) return Fail("ERR COUNT must be > 0");
    count_ = static_cast<size_t>(*count);
    return true;
  }

  // Moves *index to the last argument of the option.
  bool ReadOption(size_t* index) {
    const size_t at = *index;
    const auto is = [&](absl::string_view name, size_t arguments = 0) {
      *index = at + arguments;
      return call_.Is(at, name) && *index < call_.request.size();
    };
    if (is("withdist")) return with_distance_ = true;
    if (is("withhash")) return with_hash_ = true;
    if (is("withcoord")) return with_point_ = true;
    if (is("any")) return takes_any_ = true;
    if (is("count", 1)) return ReadCount(at + 1);
    if (is("asc") || is("desc")) {
      is_descending_ = call_.Is(at, "desc");
      return true;
    }
    if (form_ == Form::kRadius && (is("store", 1) || is("storedist", 1))) {
      store_index_ = at + 1;
      stores_distance_ = call_.Is(at, "storedist");
      return true;
    }
    if (form_ == Form::kSearchStore && is("storedist")) return stores_distance_ = true;
    if (!IsSearch()) return Fail(kSyntaxError);
    if (!has_point_ && is("frommember", 1)) return ReadMember(at + 1);
    if (!has_member_ && is("fromlonlat", 2)) return ReadPoint(at + 1);
    if (!area_.is_box && is("byradius", 2)) return ReadRadius(at + 1);
    if (!has_radius_ && is("bybox", 3)) return ReadBox(at + 1);
    return Fail(kSyntaxError);
  }

  bool CheckOptions() const {
    const std::string& name = call_.request[0];
    if (store_index_ != 0 && DetailCount() > 0) {
      return Fail(absl::StrCat("ERR ", IsSearch() ? "GEOSEARCHSTORE" : "STORE option in GEORADIUS",
                               " is not compatible with WITHDIST, WITHHASH and WITHCOORD options"));
    }
    if (IsSearch() && !has_member_ && !has_point_)
      return Fail(absl::StrCat("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for ", name));
    if (IsSearch() && !has_radius_ && !area_.is_box)
      return Fail(absl::StrCat("ERR exactly one of BYRADIUS and BYBOX can be specified for ", name));
    return !takes_any_ || count_ || Fail("ERR the ANY argument requires COUNT argument");
  }

  // Without ASC or DESC, Redis promises no order. The nearest members then come first, too.
  void KeepBest(std::vector<Match>* matches) const {
    std::ranges::stable_sort(
        *matches, {}, [&](const Match& match) { return is_descending_ ? -match.distance : match.distance; });
    if (count_ && matches->size() > *count_) matches->resize(*count_);
  }

  // With COUNT, it holds at most twice that many matches, however many members the area has.
  std::vector<Match> Find() const {
    std::vector<Match> matches;
    bool has_dropped = false;  // Further matches then reuse the memory.
    const auto wants_more = [&] { return !takes_any_ || matches.size() < *count_; };
    const auto visit = [&](const Collection::Element& element) {
      const std::optional<double> distance = area_.DistanceWithin(GeoPoint::FromScore(element.score()));
      if (!distance) return true;
      if (!has_dropped) call_.Keep(element.name());
      matches.push_back({{element.score(), std::string(element.name())}, *distance});
      if (count_ && matches.size() / 2 >= *count_) {
        KeepBest(&matches);
        has_dropped = true;
      }
      return wants_more();
    };
    for (const auto& [first, end] : area_.Cells()) {
      if (wants_more())
        set_.Walk(Order::kByScore, {ScoreKey(first), ScoreKey(end)}, Direction::kForward, visit);
    }
    KeepBest(&matches);
    return matches;
  }

  void Show(const std::vector<Match>& matches) const {
    call_.reply.Array(matches.size());
    for (const auto& [member, distance] : matches) {
      if (DetailCount() > 0) call_.reply.Array(1 + DetailCount());
      call_.reply.Bulk(member.name);
      if (with_distance_) ReplyDistance(call_, distance / unit_);
      if (with_hash_) call_.reply.Integer(static_cast<int64_t>(member.score));
      if (with_point_) ReplyPoint(call_, GeoPoint::FromScore(member.score));
    }
  }

  void Store(const std::vector<Match>& matches) const {
    std::vector<ScoredMember> members;
    for (const auto& [member, distance] : matches)
      members.push_back({stores_distance_ ? distance / unit_ : member.score, member.name});
    StoreMembers(call_, store_index_, members);
  }

  const Call& call_;
  const Form form_;
  const Collection& set_;

  GeoArea area_;
  double unit_ = 1;  // In metres.
  bool has_point_ = false;
  bool has_member_ = false;
  bool has_radius_ = false;

  std::optional<size_t> count_;
  bool takes_any_ = false;  // The search ends at the first count_ members that it finds.
  bool is_descending_ = false;

  bool with_distance_ = false;
  bool with_hash_ = false;
  bool with_point_ = false;
  size_t store_index_;  // The argument that names the key for the result. 0: none.
  bool stores_distance_ = false;
};

template <GeoSearch::Form kForm>
void SearchByOptions(const Call& call) {
  const size_t key_index = kForm == GeoSearch::Form::kSearchStore ? 2 : 1;
  if (const Collection* const set = Open(call, key_index, kSortedSet))
    GeoSearch(call, kForm, *set).Run(key_index + 1);
}

template <GeoSearch::Form kForm>
void GeoRadius(const Call& call, Collection* set) {
  GeoSearch search(call, kForm, *set);
  if (search.ReadPoint(2) && search.ReadRadius(4)) search.Run(6);
}

// For a missing key, Redis does not check the radius.
template <GeoSearch::Form kForm>
void GeoRadiusByMember(const Call& call, Collection* set) {
  GeoSearch search(call, kForm, *set);
  if (set->size() == 0 || (search.ReadMember(2) && search.ReadRadius(3))) search.Run(5);
}

int RadiusFlags(int flags, const Request& request) {
  const bool stores = HasOption(request, 5, "store") || HasOption(request, 5, "storedist");
  return stores ? flags | Command::kWrites : flags;
}

}  // namespace

absl::Span<const Command> GeoCommands() {
  using enum Command::Flags;
  using enum GeoSearch::Form;
  constexpr int kMayStore = kReads | kAdds | kMovableKeys;
  static constexpr Command kCommands[] = {
      {"geoadd", -5, kWrites | kAdds, kOneKey, GeoAdd},
      {"geopos", -2, kReads, kOneKey, On<kSortedSet, GeoPos>},
      {"geohash", -2, kReads, kOneKey, On<kSortedSet, GeoHash>},
      {"geodist", -4, kReads, kOneKey, GeoDist},
      {"geosearch", -7, kReads, kOneKey, SearchByOptions<kSearch>},
      {"geosearchstore", -8, kReads | kWrites | kAdds, kTwoKeys, SearchByOptions<kSearchStore>},
      {"georadius", -6, kMayStore, kOneKey, On<kSortedSet, GeoRadius<kRadius>>, {}, RadiusFlags},
      {"georadius_ro", -6, kReads, kOneKey, On<kSortedSet, GeoRadius<kRadiusReadOnly>>},
      {"georadiusbymember",
       -5,
       kMayStore,
       kOneKey,
       On<kSortedSet, GeoRadiusByMember<kRadius>>,
       {},
       RadiusFlags},
      {"georadiusbymember_ro", -5, kReads, kOneKey, On<kSortedSet, GeoRadiusByMember<kRadiusReadOnly>>},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
