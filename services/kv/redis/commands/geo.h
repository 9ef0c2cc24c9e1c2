// Places on the Earth, and their scores in a sorted set. Scores and distances are those of Redis.
//
// A grid divides the map into 2^26 columns and as many rows. A score interleaves the bits of a column and a
// row, as a geohash does. So each aligned square of the grid, a *cell*, is one range of scores.
//
// Angles are in degrees, and distances in metres. Pure.
#ifndef LAMPPOST_SERVICES_KV_REDIS_COMMANDS_GEO_H_
#define LAMPPOST_SERVICES_KV_REDIS_COMMANDS_GEO_H_

#include <optional>
#include <set>
#include <string>
#include <utility>

namespace lamppost::kv::redis {

struct GeoPoint {
  double longitude = 0;
  double latitude = 0;

  // Returns the middle of the score's square. Accepts any score that a sorted set can have.
  static GeoPoint FromScore(double score);

  // The map ends before the poles, as that of Web Mercator does.
  bool IsOnMap() const;
  // These two REQUIRE: IsOnMap.
  double Score() const;
  std::string Geohash() const;  // The standard text, with 11 characters.

  double DistanceTo(const GeoPoint& other) const;
};

// A circle, or a box whose width is measured at the latitude of each point.
struct GeoArea {
  GeoPoint centre;
  bool is_box = false;
  // From the centre to the edge. Both are the radius of a circle.
  double half_width = 0;
  double half_height = 0;

  // Returns the distance of a point from the centre, unless the point lies outside.
  std::optional<double> DistanceWithin(const GeoPoint& point) const;
  // Returns a few cells that cover the area, each as its first score and the score behind its last.
  // REQUIRES: the centre IsOnMap.
  std::set<std::pair<double, double>> Cells() const;
};

}  // namespace lamppost::kv::redis

#endif  // LAMPPOST_SERVICES_KV_REDIS_COMMANDS_GEO_H_
