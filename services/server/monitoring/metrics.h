// Metric families that are built when Prometheus scrapes them.
#ifndef LAMPPOST_SERVICES_SERVER_MONITORING_METRICS_H_
#define LAMPPOST_SERVICES_SERVER_MONITORING_METRICS_H_

#include <prometheus/client_metric.h>
#include <prometheus/metric_family.h>

#include <set>
#include <string>
#include <utility>
#include <vector>

namespace lamppost {

using MetricFamilies = std::vector<prometheus::MetricFamily>;
using MetricLabels = std::vector<std::pair<std::string, std::string>>;  // Names and values.

// A family under construction, with one series for each Add. Skips a second series with the same labels,
// because Prometheus would reject the whole answer.
class MetricFamilyBuilder {
 public:
  MetricFamilyBuilder(prometheus::MetricType type, std::string name, std::string help);

  MetricFamilyBuilder& Add(double value, const MetricLabels& labels = {}) &;
  MetricFamilyBuilder& Add(const prometheus::ClientMetric::Histogram& histogram,
                           const MetricLabels& labels = {}) &;
  MetricFamilyBuilder&& Add(double value, const MetricLabels& labels = {}) && {
    return std::move(Add(value, labels));
  }
  MetricFamilyBuilder&& Add(const prometheus::ClientMetric::Histogram& histogram,
                            const MetricLabels& labels = {}) && {
    return std::move(Add(histogram, labels));
  }
  // Adds one series per name, with the name as the value of `label`: 1 for the present one, 0 for the others.
  MetricFamilyBuilder& AddOneOf(const std::string& present, const std::vector<std::string>& names,
                                const std::string& label, const MetricLabels& labels = {});

  void MoveTo(MetricFamilies* families) { families->push_back(std::move(family_)); }

 private:
  prometheus::ClientMetric* NewSeries(const MetricLabels& labels);  // Null if the series exists.

  prometheus::MetricFamily family_;
  std::set<MetricLabels> seen_;
};

// These add a family with one series and no labels.
void AddGauge(MetricFamilies* families, std::string name, std::string help, double value);
void AddCounter(MetricFamilies* families, std::string name, std::string help, double value);

// Bounds for a histogram of latencies, from 0.1 ms to 10 s, in seconds.
std::vector<double> LatencyBounds();

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_MONITORING_METRICS_H_
