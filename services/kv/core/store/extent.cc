#include "services/kv/core/store/extent.h"

#include <algorithm>
#include <utility>

namespace lamppost::kv {

KeyRange Extent::Span::Keys() const {
  return {low.key, high.key.size() == kBoundBytesMax ? KeysWithPrefix(high.key).end : high.key + '\0'};
}

void Extent::Add(absl::string_view key) {
  const Bound bound{std::string(key.substr(0, kBoundBytesMax))};
  const auto next = std::find_if(spans_.begin(), spans_.end(),
                                 [&](const Span& span) { return bound.key <= span.high.key; });
  if (next != spans_.end() && next->low.key <= bound.key) return;
  Bound* const below = next == spans_.begin() ? nullptr : &std::prev(next)->high;
  Bound* const above = next == spans_.end() ? nullptr : &next->low;
  if (below != nullptr && !below->has_markers) {
    *below = bound;
  } else if (above != nullptr && !above->has_markers) {
    *above = bound;
  } else if (spans_.size() < kSpansMax) {
    spans_.insert(next, {bound, bound});
  } else {
    *(below != nullptr ? below : above) = bound;
  }
}

void Extent::Shrink(Seek seek) {
  std::vector<Span> kept;
  bool follows_markers = false;
  for (Span& span : spans_) {
    const KeyRange keys = span.Keys();
    const std::optional<std::string> first = seek(keys, Direction::kForward);
    const std::optional<std::string> last = first ? seek(keys, Direction::kBackward) : std::nullopt;
    if (!last) {
      if (!kept.empty()) kept.back().high.has_markers = true;
      follows_markers = true;
      continue;
    }
    for (const auto& [bound, key] : {std::pair(&span.low, *first), std::pair(&span.high, *last)}) {
      const std::string moved = key.substr(0, kBoundBytesMax);
      if (moved != bound->key) *bound = {moved, /*has_markers=*/true};
    }
    span.low.has_markers |= std::exchange(follows_markers, false);
    kept.push_back(std::move(span));
  }
  spans_ = std::move(kept);
}

std::vector<KeyRange> Extent::Ranges() const {
  std::vector<KeyRange> ranges;
  for (const Span& span : spans_) ranges.push_back(span.Keys());
  return ranges;
}

void Extent::EncodeTo(std::string* out) const {
  PutVarint(removals_, out);
  PutVarint(spans_.size(), out);
  for (const Span& span : spans_) {
    for (const Bound* bound : {&span.low, &span.high}) {
      PutString(bound->key, out);
      out->push_back(bound->has_markers ? 1 : 0);
    }
  }
}

void Extent::DecodeFrom(Decoder* decoder) {
  removals_ = decoder->Varint();
  spans_.resize(std::min<size_t>(decoder->Count(), kSpansMax));
  for (Span& span : spans_) {
    for (Bound* bound : {&span.low, &span.high}) *bound = {decoder->String(), decoder->Byte() != 0};
  }
}

}  // namespace lamppost::kv
