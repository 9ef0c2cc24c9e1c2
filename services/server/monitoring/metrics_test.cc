#include "services/server/monitoring/metrics.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <prometheus/histogram.h>

#include <string>

#include "services/server/testing/families_text.h"

namespace lamppost {
namespace {

using prometheus::MetricType;
using ::testing::HasSubstr;
using ::testing::Not;

TEST(MetricFamilyTest, SkipsASecondSeriesWithTheSameLabels) {
  MetricFamilies families;
  MetricFamilyBuilder family(MetricType::Gauge, "depth", "Length of the queue.");
  family.Add(1, {{"queue", "a"}}).Add(2, {{"queue", "b"}}).Add(3, {{"queue", "a"}}).Add(4, {{"a", "queue"}});
  family.MoveTo(&families);
  const std::string text = TextOf(families);
  EXPECT_THAT(text, HasSubstr("depth{queue=\"a\"} 1\n"));
  EXPECT_THAT(text, HasSubstr("depth{queue=\"b\"} 2\n"));
  EXPECT_THAT(text, HasSubstr("depth{a=\"queue\"} 4\n"));
  EXPECT_THAT(text, Not(HasSubstr(" 3\n")));
}

TEST(MetricFamilyTest, BucketsAreCumulative) {
  prometheus::Histogram histogram({0.25, 1});
  for (const double seconds : {0.25, 0.5, 1.0, 20.0}) histogram.Observe(seconds);
  MetricFamilies families;
  MetricFamilyBuilder(MetricType::Histogram, "took_seconds", "Duration.")
      .Add(histogram.Collect().histogram)
      .MoveTo(&families);
  const std::string text = TextOf(families);
  EXPECT_THAT(text, HasSubstr("took_seconds_bucket{le=\"0.25\"} 1\n"));
  EXPECT_THAT(text, HasSubstr("took_seconds_bucket{le=\"1\"} 3\n"));
  EXPECT_THAT(text, HasSubstr("took_seconds_bucket{le=\"+Inf\"} 4\n"));
  EXPECT_THAT(text, HasSubstr("took_seconds_count 4\n"));
  EXPECT_THAT(text, HasSubstr("took_seconds_sum 21.75\n"));
}

TEST(MetricFamilyTest, AddOneOfMarksOnlyThePresentName) {
  MetricFamilies families;
  MetricFamilyBuilder family(MetricType::Gauge, "state", "Current state.");
  family.AddOneOf("up", {"up", "down"}, "state", {{"peer", "B"}});
  family.MoveTo(&families);
  EXPECT_THAT(TextOf(families), HasSubstr("state{peer=\"B\",state=\"up\"} 1\n"));
  EXPECT_THAT(TextOf(families), HasSubstr("state{peer=\"B\",state=\"down\"} 0\n"));
}

}  // namespace
}  // namespace lamppost
