#include "services/storage/record_edit.h"

#include <lz4.h>
#include <xxhash.h>

#include <cstdint>

#include "rocksdb/merge_operator.h"
#include "services/storage/coding.h"

namespace lamppost::kv {
namespace {

constexpr size_t kEditedBytesMin = 192;
constexpr size_t kEditedBytesMax = 64 << 10;  // The reach of LZ4.

uint32_t ChecksumOfValue(absl::string_view value) {
  return static_cast<uint32_t>(XXH3_64bits(value.data(), value.size()));
}

// Returns false if the edit is damaged, or belongs to another value.
bool ApplyEdit(const rocksdb::Slice& edit, const std::string& before, std::string* after) {
  Decoder decoder({edit.data(), edit.size()});
  const uint64_t size = decoder.Varint();
  const uint64_t checksum = decoder.Varint();
  if (!decoder.ok() || size > kEditedBytesMax) return false;
  after->resize(size);
  const int bytes = LZ4_decompress_safe_usingDict(
      decoder.rest().data(), after->data(), static_cast<int>(decoder.rest().size()), static_cast<int>(size),
      before.data(), static_cast<int>(before.size()));
  return bytes == static_cast<int>(size) && ChecksumOfValue(*after) == checksum;
}

class EditOperator : public rocksdb::MergeOperator {
 public:
  const char* Name() const override { return "lamppost.Edit"; }

  bool FullMergeV2(const MergeOperationInput& input, MergeOperationOutput* output) const override {
    if (input.existing_value == nullptr) return false;
    std::string& value = output->new_value = input.existing_value->ToString();
    std::string next;
    for (const rocksdb::Slice& edit : input.operand_list) {
      if (!ApplyEdit(edit, value, &next)) return false;
      value.swap(next);
    }
    return true;
  }
};

}  // namespace

RecordEditor::RecordEditor() : stream_(std::make_unique<LZ4_stream_t>()) {
  LZ4_initStream(stream_.get(), sizeof(LZ4_stream_t));
}

RecordEditor::~RecordEditor() = default;

absl::string_view RecordEditor::Edit(absl::string_view before, absl::string_view after) {
  if (after.size() < kEditedBytesMin || after.size() > kEditedBytesMax) return {};
  edit_.clear();
  PutVarint(after.size(), &edit_);
  PutVarint(ChecksumOfValue(after), &edit_);
  const size_t head_bytes = edit_.size();
  edit_.resize(after.size() / 2);
  LZ4_loadDict(stream_.get(), before.data(), static_cast<int>(before.size()));
  const int bytes = LZ4_compress_fast_continue(
      stream_.get(), after.data(), &edit_[head_bytes], static_cast<int>(after.size()),
      static_cast<int>(edit_.size() - head_bytes), /*acceleration=*/1);
  return bytes <= 0 ? absl::string_view() : absl::string_view(edit_).substr(0, head_bytes + bytes);
}

std::shared_ptr<rocksdb::MergeOperator> NewEditOperator() {
  return std::make_shared<EditOperator>();
}

}  // namespace lamppost::kv
