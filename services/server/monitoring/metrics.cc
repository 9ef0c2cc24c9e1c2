#include "services/server/monitoring/metrics.h"

#include <utility>

namespace lamppost {

using prometheus::ClientMetric;
using prometheus::MetricType;

MetricFamilyBuilder::MetricFamilyBuilder(MetricType type, std::string name, std::string help) {
  family_.type = type;
  family_.name = std::move(name);
  family_.help = std::move(help);
}

ClientMetric* MetricFamilyBuilder::NewSeries(const MetricLabels& labels) {
  if (!seen_.insert(labels).second) return nullptr;
  ClientMetric series;
  for (const auto& [name, value] : labels) series.label.push_back({name, value});
  family_.metric.push_back(std::move(series));
  return &family_.metric.back();
}

MetricFamilyBuilder& MetricFamilyBuilder::Add(double value, const MetricLabels& labels) & {
  ClientMetric* const series = NewSeries(labels);
  if (series == nullptr) return *this;
  if (family_.type == MetricType::Counter) {
    series->counter.value = value;
  } else {
    series->gauge.value = value;
  }
  return *this;
}

MetricFamilyBuilder& MetricFamilyBuilder::Add(const ClientMetric::Histogram& histogram,
                                              const MetricLabels& labels) & {
  ClientMetric* const series = NewSeries(labels);
  if (series != nullptr) series->histogram = histogram;
  return *this;
}

MetricFamilyBuilder& MetricFamilyBuilder::AddOneOf(const std::string& present,
                                                   const std::vector<std::string>& names,
                                                   const std::string& label, const MetricLabels& labels) {
  for (const std::string& name : names) {
    MetricLabels with_name = labels;
    with_name.push_back({label, name});
    Add(name == present ? 1 : 0, with_name);
  }
  return *this;
}

void AddGauge(MetricFamilies* families, std::string name, std::string help, double value) {
  MetricFamilyBuilder(MetricType::Gauge, std::move(name), std::move(help)).Add(value).MoveTo(families);
}

void AddCounter(MetricFamilies* families, std::string name, std::string help, double value) {
  MetricFamilyBuilder(MetricType::Counter, std::move(name), std::move(help)).Add(value).MoveTo(families);
}

std::vector<double> LatencyBounds() {
  return {0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10};
}

}  // namespace lamppost
