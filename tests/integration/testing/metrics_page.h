// Compares docs/reference/metrics.md with the metrics that a server exports.
#ifndef LAMPPOST_TESTS_INTEGRATION_TESTING_METRICS_PAGE_H_
#define LAMPPOST_TESTS_INTEGRATION_TESTING_METRICS_PAGE_H_

#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "gtest/gtest.h"
#include "tests/integration/testing/process.h"
#include "tests/integration/testing/scrape.h"

namespace lamppost::testing {

struct DocumentedMetric {
  std::string type;
  std::set<std::string> labels;
};

// Reads the lists below "## Both servers" and below the program's own heading.
inline std::map<std::string, DocumentedMetric> DocumentedMetricsOf(const std::string& program) {
  std::map<std::string, DocumentedMetric> documented;
  bool is_in_section = false;
  for (const absl::string_view line : absl::StrSplit(ReadFile("docs/reference/metrics.md"), '\n')) {
    if (absl::StartsWith(line, "## ")) is_in_section = line == "## Both servers" || line == "## " + program;
    if (!is_in_section || !absl::StartsWith(line, "- `")) continue;
    const std::vector<absl::string_view> spans = absl::StrSplit(line, '`');
    const std::vector<std::string> words =
        absl::StrSplit(spans[1], absl::ByAnyChar("{,}"), absl::SkipEmpty());
    const char* const type = absl::EndsWith(words[0], "_total") ? "counter" : "gauge";
    documented[words[0]] = {absl::StartsWith(spans[2], " (histogram)") ? "histogram" : type,
                            {words.begin() + 1, words.end()}};
  }
  return documented;
}

// Expects that the page lists exactly the exported metric families, with their types and labels, and that
// each family has a help text.
inline void ExpectDocumentedMetrics(const Metrics& metrics, const std::string& program) {
  const std::map<std::string, DocumentedMetric> documented = DocumentedMetricsOf(program);
  EXPECT_GT(documented.size(), 20u) << "docs/reference/metrics.md has no list for " << program;
  for (const auto& [name, type] : metrics.types) {
    const auto it = documented.find(name);
    if (it == documented.end()) {
      ADD_FAILURE() << program << " serves " << name << ", which is not in docs/reference/metrics.md";
      continue;
    }
    EXPECT_EQ(type, it->second.type) << name;
    EXPECT_TRUE(metrics.helps.count(name)) << name;
    const auto labels = metrics.labels.find(name);
    if (labels != metrics.labels.end()) {
      EXPECT_EQ(labels->second, it->second.labels) << name;
    }
  }
  for (const auto& [name, metric] : documented) {
    EXPECT_TRUE(metrics.types.count(name)) << program << " does not serve " << name;
  }
}

}  // namespace lamppost::testing

#endif  // LAMPPOST_TESTS_INTEGRATION_TESTING_METRICS_PAGE_H_
