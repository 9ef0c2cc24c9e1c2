#include "services/kv/redis/commands/hyperloglog.h"

#include <algorithm>
#include <bit>
#include <cmath>
#include <numbers>
#include <utility>

#include "absl/strings/match.h"

namespace lamppost::kv::redis {
namespace {

constexpr int kRegisterIndexBits = std::countr_zero(HyperLogLog::kRegisters);
constexpr int kRankMax = 64 - kRegisterIndexBits + 1;  // Of a hash without a set bit beyond the index.
constexpr int kRankBits = 6;

constexpr absl::string_view kHyperLogLogMagic = "HYLL";
constexpr size_t kEncodingOffset = 4;
constexpr size_t kCachedCountOffset = 8;
constexpr size_t kRegistersOffset = 16;
constexpr char kDenseEncoding = 0;
constexpr char kSparseEncoding = 1;
constexpr size_t kDenseBytes = kRegistersOffset + HyperLogLog::kRegisters * kRankBits / 8;
constexpr size_t kSparseBytesMax = 3000;  // The default of hll-sparse-max-bytes in Redis.

// The first byte of a sparse run, and the limits of the runs.
constexpr uint8_t kRankedRunFlag = 0x80;
constexpr uint8_t kLongEmptyRunFlag = 0x40;
constexpr size_t kShortEmptyRunMax = 64;
constexpr size_t kRankedRunMax = 4;
constexpr int kSparseRankMax = 32;

// REQUIRES: there are at most 8 bytes.
uint64_t LittleEndianOf(absl::string_view bytes) {
  uint64_t number = 0;
  for (size_t i = 0; i < bytes.size(); ++i) number |= uint64_t{static_cast<uint8_t>(bytes[i])} << 8 * i;
  return number;
}

// A. Appleby's MurmurHash64A, which is in the public domain, with the seed that the format prescribes.
uint64_t HashOfMember(absl::string_view member) {
  constexpr uint64_t kSeed = 0xADC83B19;
  constexpr uint64_t kFactor = 0xC6A4A7935BD1E995;
  const auto fold = [](uint64_t bits) { return bits ^ bits >> 47; };
  uint64_t hash = kSeed ^ member.size() * kFactor;
  for (; member.size() >= 8; member.remove_prefix(8))
    hash = (hash ^ fold(LittleEndianOf(member.substr(0, 8)) * kFactor) * kFactor) * kFactor;
  if (!member.empty()) hash = (hash ^ LittleEndianOf(member)) * kFactor;
  return fold(fold(hash) * kFactor);
}

// The series sigma and tau of the estimator, summed until they no longer change. They correct for the shares
// of the registers that are empty and that are saturated. REQUIRES: 0 <= x < 1 for sigma, 0 <= x <= 1 for
// tau.
double Sigma(double x) {
  double sum = x;
  for (double weight = 1, previous = -1; sum != previous; weight *= 2) {
    previous = sum;
    x *= x;
    sum += x * weight;
  }
  return sum;
}

double Tau(double x) {
  if (x == 0 || x == 1) return 0;
  double sum = 1 - x;
  for (double weight = 0.5, previous = -1; sum != previous; weight /= 2) {
    previous = sum;
    x = std::sqrt(x);
    sum -= (1 - x) * (1 - x) * weight;
  }
  return sum / 3;
}

std::string StaleHeader(char encoding) {
  std::string header(kHyperLogLogMagic);
  header.resize(kRegistersOffset);
  header[kEncodingOffset] = encoding;
  header.back() = '\x80';
  return header;
}

}  // namespace

bool HyperLogLog::HasHeader(absl::string_view bytes) {
  if (bytes.size() < kRegistersOffset || !absl::StartsWith(bytes, kHyperLogLogMagic)) return false;
  return bytes[kEncodingOffset] == kSparseEncoding ||
         (bytes[kEncodingOffset] == kDenseEncoding && bytes.size() == kDenseBytes);
}

std::optional<int64_t> HyperLogLog::CachedCount(absl::string_view bytes) {
  const auto count = static_cast<int64_t>(LittleEndianOf(bytes.substr(kCachedCountOffset, 8)));
  return count < 0 ? std::nullopt : std::make_optional(count);
}

std::optional<HyperLogLog> HyperLogLog::Decode(absl::string_view bytes) {
  std::optional<HyperLogLog> decoded;
  if (!HasHeader(bytes)) return decoded;
  const absl::string_view body = bytes.substr(kRegistersOffset);
  decoded.emplace();
  if (bytes[kEncodingOffset] == kDenseEncoding) {
    decoded->DecodeDense(body);
  } else if (!decoded->DecodeSparse(body)) {
    decoded.reset();
  }
  return decoded;
}

// Three bytes hold four registers.
void HyperLogLog::DecodeDense(absl::string_view body) {
  is_dense_ = true;
  const auto* in = reinterpret_cast<const uint8_t*>(body.data());
  for (size_t i = 0; i < kRegisters; i += 4, in += 3) {
    ranks_[i] = in[0] & 0x3F;
    ranks_[i + 1] = (in[0] >> 6 | in[1] << 2) & 0x3F;
    ranks_[i + 2] = (in[1] >> 4 | in[2] << 4) & 0x3F;
    ranks_[i + 3] = in[2] >> 2;
  }
}

std::string HyperLogLog::EncodeDense() const {
  std::string bytes = StaleHeader(kDenseEncoding);
  bytes.resize(kDenseBytes);
  char* out = &bytes[kRegistersOffset];
  for (size_t i = 0; i < kRegisters; i += 4, out += 3) {
    out[0] = static_cast<char>(ranks_[i] | ranks_[i + 1] << 6);
    out[1] = static_cast<char>(ranks_[i + 1] >> 2 | ranks_[i + 2] << 4);
    out[2] = static_cast<char>(ranks_[i + 2] >> 4 | ranks_[i + 3] << 2);
  }
  return bytes;
}

// Each run has at least one register, so the loop ends early in a string of any size.
bool HyperLogLog::DecodeSparse(absl::string_view body) {
  size_t filled = 0;
  for (size_t i = 0; i < body.size();) {
    const auto first = static_cast<uint8_t>(body[i++]);
    size_t length = (first & 0x3F) + 1;
    uint8_t rank = 0;
    if ((first & kRankedRunFlag) != 0) {
      length = (first & 0x03) + 1;
      rank = (first >> 2 & 0x1F) + 1;
    } else if ((first & kLongEmptyRunFlag) != 0) {
      if (i == body.size()) return false;
      length = ((first & 0x3F) << 8 | static_cast<uint8_t>(body[i++])) + 1;
    }
    if (length > kRegisters - filled) return false;
    if (rank != 0) std::fill_n(ranks_.begin() + filled, length, rank);
    filled += length;
  }
  return filled == kRegisters;
}

// Returns nothing if a rank or the string would be too large.
std::optional<std::string> HyperLogLog::EncodeSparse() const {
  std::string bytes = StaleHeader(kSparseEncoding);
  for (auto run = ranks_.begin(); run != ranks_.end();) {
    const uint8_t rank = *run;
    if (rank > kSparseRankMax) return std::nullopt;
    const size_t run_max = rank == 0 ? kRegisters : kRankedRunMax;
    const auto limit = run + std::min<size_t>(run_max, ranks_.end() - run);
    const size_t length = std::find_if(run, limit, [rank](uint8_t each) { return each != rank; }) - run;
    if (rank != 0) {
      bytes.push_back(static_cast<char>(kRankedRunFlag | (rank - 1) << 2 | (length - 1)));
    } else {
      if (length > kShortEmptyRunMax)
        bytes.push_back(static_cast<char>(kLongEmptyRunFlag | (length - 1) >> 8));
      bytes.push_back(static_cast<char>(length - 1));
    }
    if (bytes.size() > kSparseBytesMax) return std::nullopt;
    run += length;
  }
  return bytes;
}

std::string HyperLogLog::Encode() const {
  std::optional<std::string> sparse = is_dense_ ? std::nullopt : EncodeSparse();
  return sparse ? *std::move(sparse) : EncodeDense();
}

bool HyperLogLog::Add(absl::string_view member) {
  const uint64_t hash = HashOfMember(member);
  const int rank = std::min(std::countr_zero(hash >> kRegisterIndexBits) + 1, kRankMax);
  uint8_t& kept = ranks_[hash % kRegisters];
  if (rank <= kept) return false;
  kept = static_cast<uint8_t>(rank);
  return true;
}

void HyperLogLog::Merge(const HyperLogLog& other) {
  for (size_t i = 0; i < kRegisters; ++i) ranks_[i] = std::max(ranks_[i], other.ranks_[i]);
  is_dense_ |= other.is_dense_;
}

// The improved raw estimator of O. Ertl, "New cardinality estimation algorithms for HyperLogLog sketches",
// arXiv:1702.01284, 2017. The order of its operations determines the rounding, which must be that of Redis.
// Only a forged string has ranks above kRankMax, and these do not count.
int64_t HyperLogLog::Count() const {
  constexpr double kM = kRegisters;
  constexpr double kAlpha = std::numbers::log2e / 2;
  std::array<uint32_t, 1 << kRankBits> with_rank = {};
  for (const uint8_t rank : ranks_) ++with_rank[rank];
  if (with_rank[0] == kRegisters) return 0;
  double sum = kM * Tau(1 - with_rank[kRankMax] / kM);
  for (int rank = kRankMax - 1; rank > 0; --rank) sum = (sum + with_rank[rank]) / 2;
  sum += kM * Sigma(with_rank[0] / kM);
  if (sum == 0) return INT64_MAX;
  const double estimate = kAlpha * kM * kM / sum;
  return estimate < 0x1p63 ? std::llround(estimate) : INT64_MAX;
}

}  // namespace lamppost::kv::redis
