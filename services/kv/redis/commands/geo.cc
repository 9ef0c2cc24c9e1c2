#include "services/kv/redis/commands/geo.h"

#include <algorithm>
#include <cmath>
#include <cstdint>
#include <numbers>

namespace lamppost::kv::redis {
namespace {

constexpr int kGridBits = 26;
constexpr double kGridLines = 1 << kGridBits;
constexpr double kEarthRadius = 6372797.560856;
constexpr double kRadiansPerDegree = std::numbers::pi / 180;

// The columns or the rows of the grid, from -limit to limit.
struct GridAxis {
  double limit;

  double Clamp(double degrees) const { return std::clamp(degrees, -limit, limit); }
  // The limit itself has an index of its own, 2^26.
  uint32_t IndexOf(double degrees) const {
    return static_cast<uint32_t>((Clamp(degrees) + limit) / (2 * limit) * kGridLines);
  }
  double MiddleOf(uint32_t index) const {
    const auto edge = [&](double line) { return line / kGridLines * (2 * limit) - limit; };
    return Clamp((edge(index) + edge(index + 1.0)) / 2);
  }
};

constexpr GridAxis kColumns = {180};
constexpr GridAxis kRows = {85.05112878};
constexpr GridAxis kGeohashRows = {90};

uint64_t Interleave(uint64_t column, uint64_t row) {
  uint64_t bits = 0;
  for (int i = 0; i <= kGridBits; ++i) bits |= ((column >> i & 1) << 1 | (row >> i & 1)) << 2 * i;
  return bits;
}

uint32_t EvenBitsOf(uint64_t bits) {
  uint32_t result = 0;
  for (int i = 0; i <= kGridBits; ++i) result |= static_cast<uint32_t>(bits >> 2 * i & 1) << i;
  return result;
}

double DistanceAlongMeridian(double latitude, double other) {
  return kEarthRadius * std::abs(other * kRadiansPerDegree - latitude * kRadiansPerDegree);
}

// Returns by how much two longitudes can differ, if their points have this distance, and neither is nearer to
// a pole than `latitude`.
double LongitudesWithin(double distance, double latitude) {
  const double half_angle = std::min(distance / kEarthRadius, std::numbers::pi) / 2;
  const double sine = std::sin(half_angle) / std::cos(latitude * kRadiansPerDegree);
  return 2 * std::asin(std::min(sine, 1.0)) / kRadiansPerDegree;
}

}  // namespace

GeoPoint GeoPoint::FromScore(double score) {
  const auto bits = static_cast<uint64_t>(std::clamp(score, 0.0, 0x1p63));
  return {kColumns.MiddleOf(EvenBitsOf(bits >> 1)), kRows.MiddleOf(EvenBitsOf(bits))};
}

bool GeoPoint::IsOnMap() const {
  return std::abs(longitude) <= kColumns.limit && std::abs(latitude) <= kRows.limit;
}

double GeoPoint::Score() const {
  return static_cast<double>(Interleave(kColumns.IndexOf(longitude), kRows.IndexOf(latitude)));
}

// Each character has five bits. The last two bits do not fill one, so the text ends with a zero.
std::string GeoPoint::Geohash() const {
  constexpr char kDigits[] = "0123456789bcdefghjkmnpqrstuvwxyz";
  const uint64_t bits = Interleave(kColumns.IndexOf(longitude), kGeohashRows.IndexOf(latitude));
  std::string text;
  for (int shift = 2 * kGridBits - 5; shift >= 0; shift -= 5) text += kDigits[bits >> shift & 31];
  return text + '0';
}

// The haversine formula. The order of the operations decides the last bit, which STOREDIST shows.
double GeoPoint::DistanceTo(const GeoPoint& other) const {
  const double east = std::sin((other.longitude * kRadiansPerDegree - longitude * kRadiansPerDegree) / 2);
  if (east == 0) return DistanceAlongMeridian(latitude, other.latitude);
  const double from = latitude * kRadiansPerDegree;
  const double to = other.latitude * kRadiansPerDegree;
  const double north = std::sin((to - from) / 2);
  const double haversine = north * north + std::cos(from) * std::cos(to) * east * east;
  return 2 * kEarthRadius * std::asin(std::sqrt(std::min(haversine, 1.0)));
}

std::optional<double> GeoArea::DistanceWithin(const GeoPoint& point) const {
  if (is_box && (DistanceAlongMeridian(point.latitude, centre.latitude) > half_height ||
                 point.DistanceTo({centre.longitude, point.latitude}) > half_width))
    return std::nullopt;
  const double distance = centre.DistanceTo(point);
  return is_box || distance <= half_width ? std::make_optional(distance) : std::nullopt;
}

// Covers the longitudes and latitudes that the area reaches. Smaller cells would include fewer points outside
// of the area, but each cell costs a descent of the index.
std::set<std::pair<double, double>> GeoArea::Cells() const {
  constexpr double kCellsAcross = 3;
  constexpr double kRoundingMargin = 1e-5;  // About a metre.
  const double rise = half_height / kEarthRadius / kRadiansPerDegree + kRoundingMargin;
  const double south = kRows.Clamp(centre.latitude - rise);
  const double north = kRows.Clamp(centre.latitude + rise);
  const double reach = LongitudesWithin(half_width, std::max(-south, north)) + kRoundingMargin;

  const double share_of_map = std::max(reach / kColumns.limit, (north - south) / (2 * kRows.limit));
  int shift = 0;  // A cell has 2^shift columns and rows.
  while (std::ldexp(kCellsAcross, shift) < share_of_map * kGridLines) ++shift;

  std::set<std::pair<double, double>> cells;
  // An area that crosses the 180th meridian goes on at the other edge of the map.
  for (const double middle : {centre.longitude - 360, centre.longitude, centre.longitude + 360}) {
    if (std::abs(middle) - reach > kColumns.limit) continue;
    const uint32_t last_column = kColumns.IndexOf(middle + reach) >> shift;
    for (uint32_t column = kColumns.IndexOf(middle - reach) >> shift; column <= last_column; ++column) {
      for (uint32_t row = kRows.IndexOf(south) >> shift; row <= kRows.IndexOf(north) >> shift; ++row) {
        const auto number = static_cast<double>(Interleave(column, row));
        cells.emplace(std::ldexp(number, 2 * shift), std::ldexp(number + 1, 2 * shift));
      }
    }
  }
  return cells;
}

}  // namespace lamppost::kv::redis
