#include "services/storage/scratch_file.h"

#include <fcntl.h>
#include <unistd.h>
#include <xxhash.h>

#include <algorithm>
#include <vector>

#include "services/common/error.h"
#include "services/common/reasons.h"
#include "services/storage/compactor.h"
#include "services/storage/data_directory.h"

namespace lamppost::kv {
namespace {

class ScratchFile : public Scratch {
 public:
  ScratchFile(int fd, uint64_t bytes_max) : fd_(fd), bytes_max_(bytes_max) {}
  ~ScratchFile() override { close(fd_); }

  std::optional<size_t> Append(absl::string_view block) override {
    const bool is_written =
        bytes_ + block.size() <= bytes_max_ &&
        pwrite(fd_, block.data(), block.size(), static_cast<off_t>(bytes_)) == std::ssize(block);
    if (!is_written) return std::nullopt;
    blocks_.push_back({bytes_, block.size(), XXH3_64bits(block.data(), block.size())});
    bytes_ += block.size();
    return blocks_.size() - 1;
  }

  absl::StatusOr<std::string> Read(size_t number) const override {
    const Block& block = blocks_[number];
    std::string bytes(block.size, '\0');
    if (pread(fd_, bytes.data(), block.size, static_cast<off_t>(block.offset)) == std::ssize(bytes) &&
        XXH3_64bits(bytes.data(), bytes.size()) == block.checksum)
      return bytes;
    return MakeError(absl::StatusCode::kUnavailable, reasons::kStorageFailed,
                     "a temporary file in the data directory cannot be read");
  }

 private:
  struct Block {
    uint64_t offset;
    size_t size;
    uint64_t checksum;
  };

  const int fd_;
  const uint64_t bytes_max_;
  uint64_t bytes_ = 0;
  std::vector<Block> blocks_;
};

}  // namespace

std::unique_ptr<Scratch> NewScratchFile(const std::string& directory, uint64_t reserve_bytes) {
  const uint64_t free_bytes = FreeBytes(directory).value_or(0);
  const uint64_t spare_bytes = free_bytes - std::min(free_bytes, reserve_bytes + Compactor::kRoomBytesMax);
  const int fd = open(directory.c_str(), O_RDWR | O_TMPFILE | O_CLOEXEC, 0600);
  return fd < 0 ? nullptr : std::make_unique<ScratchFile>(fd, spare_bytes / 4);
}

}  // namespace lamppost::kv
