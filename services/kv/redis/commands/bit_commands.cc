// The commands that treat a string as bits. Bit 0 is the highest one of the first byte. Each write puts the
// whole value.

#include <algorithm>
#include <bit>
#include <cstring>
#include <utility>
#include <vector>

#include "absl/numeric/int128.h"
#include "services/kv/redis/commands/command.h"
#include "services/kv/redis/commands/environment.h"

namespace lamppost::kv::redis {
namespace {

// Returns the bytes of a string, which are empty if the key has no value. Otherwise replies with an error.
std::optional<absl::string_view> ReadBits(const Call& call, size_t key_index) {
  const std::string key = call.Key(key_index);
  if (!call.HasType(key, "string")) return std::nullopt;
  const Transaction::Item* const item = call.transaction.Find(key);
  if (item == nullptr) return absl::string_view();
  return item->value.bytes;
}

// Keeps the expiry.
void WriteBits(const Call& call, std::string bytes) {
  const std::string key = call.Key(1);
  const Transaction::Item* const old = call.transaction.Find(key);
  call.transaction.Put(key, {ValueOf(std::move(bytes)), old == nullptr ? 0 : old->expires_unix_ms});
}

// Bits beyond the end are 0.
uint64_t BitsAt(absl::string_view bytes, uint64_t offset, int width) {
  uint64_t bits = 0;
  for (uint64_t i = offset; i < offset + width; ++i)
    bits = bits << 1 | (i / 8 < bytes.size() ? bytes[i / 8] >> (7 - i % 8) & 1 : 0);
  return bits;
}

void SetBitsAt(std::string* bytes, uint64_t offset, int width, uint64_t bits) {
  for (uint64_t i = offset + width; i-- > offset; bits >>= 1) {
    const int mask = 0x80 >> i % 8;
    (*bytes)[i / 8] = static_cast<char>((bits & 1) != 0 ? (*bytes)[i / 8] | mask : (*bytes)[i / 8] & ~mask);
  }
}

// field_width: if it is not 0, "#N" stands for N such fields. Replies with an error if the offset is invalid.
std::optional<uint64_t> ParseBitOffset(const Call& call, size_t index, int field_width = 0) {
  const absl::string_view text = call.request[index];
  const bool counts_fields = field_width != 0 && text.substr(0, 1) == "#";
  const absl::int128 offset = absl::int128(ParseInteger(text.substr(counts_fields ? 1 : 0)).value_or(-1)) *
                              (counts_fields ? field_width : 1);
  if (offset >= 0 && offset <= UINT32_MAX) return static_cast<uint64_t>(offset);
  call.reply.Error("ERR bit offset is not an integer or out of range");
  return std::nullopt;
}

// Returns a copy of the bytes that has at least this many bits. Replies with an error beyond the limit.
std::optional<std::string> Extended(const Call& call, absl::string_view bytes, uint64_t bits) {
  if ((bits + 7) / 8 > call.environment().value_bytes_max) {
    call.reply.Error(kStringTooLong);
    return std::nullopt;
  }
  std::string copy(bytes);
  copy.resize(std::max<size_t>(copy.size(), (bits + 7) / 8));
  return copy;
}

void GetBit(const Call& call) {
  const std::optional<uint64_t> offset = ParseBitOffset(call, 2);
  const std::optional<absl::string_view> bytes = offset ? ReadBits(call, 1) : std::nullopt;
  if (bytes) call.reply.Integer(static_cast<int64_t>(BitsAt(*bytes, *offset, 1)));
}

void SetBit(const Call& call) {
  const std::optional<uint64_t> offset = ParseBitOffset(call, 2);
  if (!offset) return;
  if (!call.Is(3, "0") && !call.Is(3, "1"))
    return call.reply.Error("ERR bit is not an integer or out of range");
  const std::optional<absl::string_view> old = ReadBits(call, 1);
  std::optional<std::string> bytes = old ? Extended(call, *old, *offset + 1) : std::nullopt;
  if (!bytes) return;
  call.reply.Integer(static_cast<int64_t>(BitsAt(*old, *offset, 1)));
  SetBitsAt(&*bytes, *offset, 1, call.Is(3, "1") ? 1 : 0);
  if (*bytes != *old) WriteBits(call, *std::move(bytes));
}

struct BitRange {
  uint64_t begin = 0;
  uint64_t end = 0;  // Exclusive. Not above `begin` if the range is empty.
};

// Reads the arguments [start [end [BYTE|BIT]]] from this index on. Replies with an error if they are invalid.
std::optional<BitRange> ParseBitRange(const Call& call, size_t index, size_t byte_count) {
  const size_t count = call.request.size() - index;
  const auto syntax_error = [&] {
    call.reply.Error(kSyntaxError);
    return std::nullopt;
  };
  if (count > 3) return syntax_error();
  const std::optional<int64_t> start = count > 0 ? call.Integer(index) : 0;
  if (!start) return std::nullopt;
  const std::optional<int64_t> stop = count > 1 ? call.Integer(index + 1) : -1;
  if (!stop) return std::nullopt;
  if (count == 3 && !call.Is(index + 2, "bit") && !call.Is(index + 2, "byte")) return syntax_error();
  const int64_t unit = count == 3 && call.Is(index + 2, "bit") ? 1 : 8;
  const int64_t size = static_cast<int64_t>(byte_count) * 8 / unit;
  const auto position = [size](int64_t at) {
    return at < 0 ? std::max<int64_t>(size + at, 0) : std::min(at, size);
  };
  return BitRange{static_cast<uint64_t>(position(*start) * unit),
                  static_cast<uint64_t>(std::min(position(*stop) + 1, size) * unit)};
}

// Returns the bits of a byte that are within the range.
uint8_t MaskOf(const BitRange& range, uint64_t byte_index) {
  const uint64_t first = 8 * byte_index;
  return static_cast<uint8_t>(0xFF >> (std::max(range.begin, first) - first) &
                              0xFF00 >> std::min<uint64_t>(range.end - first, 8));
}

void BitCount(const Call& call) {
  const std::optional<absl::string_view> bytes = ReadBits(call, 1);
  if (!bytes) return;
  if (!call.transaction.Exists(call.Key(1))) return call.reply.Integer(0);
  if (call.request.size() == 3) return call.reply.Error(kSyntaxError);
  // If both ends are negative, and in the wrong order, Redis neither clamps them nor checks the unit.
  if (call.request.size() == 4 || call.request.size() == 5) {
    const std::optional<int64_t> start = ParseInteger(call.request[2]);
    const std::optional<int64_t> stop = ParseInteger(call.request[3]);
    if (start && stop && *start < 0 && *start > *stop) return call.reply.Integer(0);
  }
  const std::optional<BitRange> range = ParseBitRange(call, 2, bytes->size());
  if (!range) return;
  int64_t count = 0;
  for (uint64_t i = range->begin / 8; 8 * i < range->end;) {
    uint64_t word = static_cast<uint8_t>((*bytes)[i]) & MaskOf(*range, i);
    const bool has_whole_word = 8 * i >= range->begin && 8 * (i + sizeof(word)) <= range->end;
    if (has_whole_word) std::memcpy(&word, &(*bytes)[i], sizeof(word));
    count += std::popcount(word);
    i += has_whole_word ? sizeof(word) : 1;
  }
  call.reply.Integer(count);
}

// Unless the range has an end, zeros follow the string.
void BitPos(const Call& call) {
  const std::optional<int64_t> bit = call.Integer(2);
  if (!bit) return;
  if (*bit != 0 && *bit != 1) return call.reply.Error("ERR The bit argument must be 1 or 0.");
  const std::optional<absl::string_view> bytes = ReadBits(call, 1);
  if (!bytes) return;
  if (!call.transaction.Exists(call.Key(1))) return call.reply.Integer(-*bit);
  const std::optional<BitRange> range = ParseBitRange(call, 3, bytes->size());
  if (!range) return;
  for (uint64_t i = range->begin / 8; 8 * i < range->end; ++i) {
    const uint8_t wanted = *bit == 1 ? (*bytes)[i] : ~(*bytes)[i];
    const uint8_t found = wanted == 0 ? 0 : wanted & MaskOf(*range, i);
    if (found != 0) return call.reply.Integer(static_cast<int64_t>(8 * i + std::countl_zero(found)));
  }
  const bool finds_padding = *bit == 0 && call.request.size() < 5 && range->begin < range->end;
  call.reply.Integer(finds_padding ? static_cast<int64_t>(range->end) : -1);
}

void BitOp(const Call& call) {
  const bool is_and = call.Is(1, "and");
  const bool is_or = call.Is(1, "or");
  const bool is_not = call.Is(1, "not");
  if (!is_and && !is_or && !is_not && !call.Is(1, "xor")) return call.reply.Error(kSyntaxError);
  if (is_not && call.request.size() != 4)
    return call.reply.Error("ERR BITOP NOT must be called with a single source key.");
  std::vector<absl::string_view> sources;
  size_t size = 0;
  for (size_t i = 3; i < call.request.size(); ++i) {
    const std::optional<absl::string_view> bytes = ReadBits(call, i);
    if (!bytes) return;
    size = std::max(size, sources.emplace_back(*bytes).size());
  }
  std::string result(is_and ? std::ranges::min(sources, {}, &absl::string_view::size).size() : size,
                     is_and || is_not ? '\xFF' : '\0');
  for (const absl::string_view source : sources) {
    call.transaction.NoteProgress(1 + source.size() / Transaction::kBytesInAStep);
    if (!call.transaction.status().ok()) return;
    for (size_t i = 0; i < std::min(source.size(), result.size()); ++i)
      result[i] = static_cast<char>(is_and  ? result[i] & source[i]
                                    : is_or ? result[i] | source[i]
                                            : result[i] ^ source[i]);
  }
  result.resize(size);
  call.reply.Integer(static_cast<int64_t>(size));
  if (size == 0) return call.transaction.Delete(call.Key(2));
  call.transaction.Put(call.Key(2), {ValueOf(std::move(result))});
}

// One GET, SET or INCRBY of BITFIELD.
struct BitField {
  enum class Action { kGet, kSet, kAdd };
  enum class Overflow { kWrap, kSaturate, kFail };

  Action action = Action::kGet;
  Overflow overflow = Overflow::kWrap;
  bool is_signed = false;
  int width = 0;
  uint64_t offset = 0;
  int64_t operand = 0;

  int64_t Read(absl::string_view bytes) const {
    const uint64_t bits = BitsAt(bytes, offset, width);
    return is_signed ? static_cast<int64_t>(bits << (64 - width)) >> (64 - width)
                     : static_cast<int64_t>(bits);
  }

  // Returns the reply, or nothing after an overflow that fails. As in Redis, SET takes a negative value for
  // an unsigned field as a huge one.
  std::optional<int64_t> Write(std::string* bytes) const {
    const int64_t old = Read(*bytes);
    absl::int128 wanted = is_signed ? absl::int128(operand) : absl::int128(static_cast<uint64_t>(operand));
    if (action == Action::kAdd) wanted = absl::int128(old) + operand;
    const absl::int128 most = (absl::int128(1) << (is_signed ? width - 1 : width)) - 1;
    const absl::int128 saturated = std::clamp<absl::int128>(wanted, is_signed ? -most - 1 : 0, most);
    if (saturated != wanted && overflow == Overflow::kFail) return std::nullopt;
    SetBitsAt(bytes, offset, width, absl::Int128Low64(overflow == Overflow::kWrap ? wanted : saturated));
    return action == Action::kSet ? old : Read(*bytes);
  }
};

// Replies with an error if the arguments are invalid.
std::optional<std::vector<BitField>> ParseBitFields(const Call& call) {
  const auto fail = [&](absl::string_view error) {
    call.reply.Error(error);
    return std::nullopt;
  };
  std::vector<BitField> fields;
  BitField field;
  for (size_t i = 2; i < call.request.size();) {
    const size_t words = call.Is(i, "overflow") ? 2 : call.Is(i, "get") ? 3 : 4;
    if (i + words > call.request.size() || (words == 4 && !call.Is(i, "set") && !call.Is(i, "incrby")))
      return fail(kSyntaxError);
    const size_t first = std::exchange(i, i + words);
    if (words == 2) {
      const bool wraps = call.Is(first + 1, "wrap");
      const bool fails = call.Is(first + 1, "fail");
      if (!wraps && !fails && !call.Is(first + 1, "sat")) return fail("ERR Invalid OVERFLOW type specified");
      field.overflow = wraps   ? BitField::Overflow::kWrap
                       : fails ? BitField::Overflow::kFail
                               : BitField::Overflow::kSaturate;
      continue;
    }
    const std::string& type = call.request[first + 1];
    field.is_signed = type[0] == 'i';
    const int64_t width = field.is_signed || type[0] == 'u' ? ParseInteger(type.substr(1)).value_or(0) : 0;
    if (width < 1 || width > (field.is_signed ? 64 : 63)) {
      return fail(
          "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.");
    }
    field.width = static_cast<int>(width);
    const std::optional<uint64_t> offset = ParseBitOffset(call, first + 2, field.width);
    if (!offset) return std::nullopt;
    const std::optional<int64_t> operand = words == 4 ? call.Integer(first + 3) : 0;
    if (!operand) return std::nullopt;
    field.action = words == 3              ? BitField::Action::kGet
                   : call.Is(first, "set") ? BitField::Action::kSet
                                           : BitField::Action::kAdd;
    field.offset = *offset;
    field.operand = *operand;
    fields.push_back(field);
  }
  return fields;
}

template <bool kIsReadOnly>
void BitFields(const Call& call) {
  const std::optional<std::vector<BitField>> fields = ParseBitFields(call);
  if (!fields) return;
  uint64_t written_end = 0;
  for (const BitField& field : *fields) {
    if (field.action != BitField::Action::kGet)
      written_end = std::max(written_end, field.offset + field.width);
  }
  if (kIsReadOnly && written_end > 0)
    return call.reply.Error("ERR BITFIELD_RO only supports the GET subcommand");
  const std::optional<absl::string_view> old = ReadBits(call, 1);
  std::optional<std::string> bytes =
      old ? Extended(call, written_end > 0 ? *old : "", written_end) : std::nullopt;
  if (!bytes) return;
  call.reply.Array(fields->size());
  for (const BitField& field : *fields) {
    const std::optional<int64_t> result = field.action == BitField::Action::kGet
                                              ? field.Read(written_end > 0 ? *bytes : *old)
                                              : field.Write(&*bytes);
    result ? call.reply.Integer(*result) : call.reply.Null();
  }
  if (written_end > 0 && *bytes != *old) WriteBits(call, *std::move(bytes));
}

}  // namespace

absl::Span<const Command> BitCommands() {
  using enum Command::Flags;
  static constexpr Command kCommands[] = {
      {"getbit", 3, kReads, kOneKey, GetBit},
      {"setbit", 4, kReads | kWrites | kAdds, kOneKey, SetBit},
      {"bitcount", -2, kReads, kOneKey, BitCount},
      {"bitpos", -3, kReads, kOneKey, BitPos},
      {"bitop", -4, kReads | kWrites | kAdds, {2, -1, 1}, BitOp},
      {"bitfield", -2, kReads | kWrites | kAdds, kOneKey, BitFields<false>},
      {"bitfield_ro", -2, kReads, kOneKey, BitFields<true>},
  };
  return kCommands;
}

}  // namespace lamppost::kv::redis
