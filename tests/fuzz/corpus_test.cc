// Runs every fuzz target without libFuzzer: over the files of its corpus and over 3,000 mutations of them,
// the same ones in each run. So every build, with any compiler, repeats every earlier finding.
//
// If an input ends the process, the file last_input in the test's undeclared outputs (or in TEST_TMPDIR)
// contains it.
#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <random>
#include <string>
#include <vector>

#include "gtest/gtest.h"
#include "tests/fuzz/fuzz.h"
#include "third_party/compat/library_log.h"

namespace lamppost::fuzz {
namespace {

constexpr int kMutations = 3000;
constexpr size_t kInputBytesMax = size_t{1} << 16;
constexpr uint64_t kSeed = 20240229;

using Random = std::mt19937_64;  // Its sequence is part of the C++ standard.

size_t Below(size_t bound, Random* random) {
  return bound == 0 ? 0 : static_cast<size_t>((*random)() % bound);
}

// Keeps the current input in a file, in case it ends the process. The file is mapped, which is fast.
class LastInput {
 public:
  LastInput() {
    const char* directory = std::getenv("TEST_UNDECLARED_OUTPUTS_DIR");
    if (directory == nullptr) directory = std::getenv("TEST_TMPDIR");
    if (directory == nullptr) return;
    path_ = std::string(directory) + "/last_input";
    file_ = open(path_.c_str(), O_RDWR | O_CREAT | O_TRUNC, 0600);
    if (file_ < 0) return;
    void* const map = mmap(nullptr, kInputBytesMax, PROT_READ | PROT_WRITE, MAP_SHARED, file_, 0);
    if (map != MAP_FAILED) bytes_ = static_cast<char*>(map);
  }
  // Deletes the file, since no input has ended the process.
  ~LastInput() {
    if (bytes_ != nullptr) munmap(bytes_, kInputBytesMax);
    if (file_ >= 0) close(file_);
    if (!path_.empty()) unlink(path_.c_str());
  }
  LastInput(const LastInput&) = delete;
  LastInput& operator=(const LastInput&) = delete;

  void Set(const std::string& input) {
    if (bytes_ == nullptr || ftruncate(file_, static_cast<off_t>(input.size())) != 0) return;
    if (!input.empty()) std::memcpy(bytes_, input.data(), input.size());
  }

 private:
  std::string path_;
  int file_ = -1;
  char* bytes_ = nullptr;
};

// Typical limits of numbers.
constexpr uint8_t kBytes[] = {0x00, 0x01, 0x7f, 0x80, 0xff};

void MutateOnce(const std::vector<std::string>& corpus, std::string* input, Random* random) {
  const size_t at = Below(input->size(), random);
  const size_t length = 1 + Below(16, random);
  switch ((*random)() % 7) {
    case 0:
      if (!input->empty()) (*input)[at] ^= static_cast<char>(1 << Below(8, random));
      break;
    case 1:
      if (!input->empty()) (*input)[at] = static_cast<char>(kBytes[Below(std::size(kBytes), random)]);
      break;
    case 2:
      input->insert(at, length, static_cast<char>((*random)()));
      break;
    case 3:
      input->erase(at, length);
      break;
    case 4:  // Repeats a part.
      input->insert(at, input->substr(Below(input->size(), random), length * 4));
      break;
    case 5:
      input->resize(at);
      break;
    default: {  // Continues like another input.
      const std::string& other = corpus[Below(corpus.size(), random)];
      input->replace(at, std::string::npos, other.substr(std::min(at, other.size())));
    }
  }
  if (input->size() > kInputBytesMax) input->resize(kInputBytesMax);
}

std::vector<std::string> ReadCorpus(const std::string& target) {
  std::vector<std::string> corpus;
  for (const auto& entry : std::filesystem::directory_iterator("tests/fuzz/corpus/" + target)) {
    std::ifstream file(entry.path(), std::ios::binary);
    corpus.emplace_back(std::istreambuf_iterator<char>(file), std::istreambuf_iterator<char>());
    EXPECT_TRUE(file) << "cannot read " << entry.path();
  }
  std::sort(corpus.begin(), corpus.end());  // The order of the directory differs between machines.
  return corpus;
}

std::vector<std::string> TargetNames() {
  std::vector<std::string> names;
  for (const auto& [name, target] : Targets()) names.push_back(name);
  return names;
}

class CorpusTest : public ::testing::TestWithParam<std::string> {
 protected:
  void Run(const std::string& input) {
    last_.Set(input);
    // An exact copy, so that a sanitizer notices a read beyond the end.
    const std::vector<uint8_t> bytes(input.begin(), input.end());
    Targets().at(GetParam())(bytes.data(), bytes.size());
  }

 private:
  LastInput last_;
};

TEST_P(CorpusTest, HandlesEveryInputWithoutCrashing) {
  SetLibraryLogHandler(nullptr);  // It would log every message that it cannot parse.
  const std::vector<std::string> corpus = ReadCorpus(GetParam());
  ASSERT_FALSE(corpus.empty());
  Run("");
  for (const std::string& input : corpus) Run(input);
  Random random(kSeed);
  for (int i = 0; i < kMutations; ++i) {
    std::string input = corpus[Below(corpus.size(), &random)];
    for (size_t changes = 1 + Below(4, &random); changes > 0; --changes) {
      MutateOnce(corpus, &input, &random);
    }
    Run(input);
  }
}

INSTANTIATE_TEST_SUITE_P(All, CorpusTest, ::testing::ValuesIn(TargetNames()),
                         [](const auto& test) { return test.param; });

}  // namespace
}  // namespace lamppost::fuzz
