// For tests: metric families in the text format in which they are served.
#ifndef LAMPPOST_SERVICES_SERVER_TESTING_FAMILIES_TEXT_H_
#define LAMPPOST_SERVICES_SERVER_TESTING_FAMILIES_TEXT_H_

#include <prometheus/text_serializer.h>

#include <string>

#include "services/server/monitoring/metrics.h"

namespace lamppost {

inline std::string TextOf(const MetricFamilies& families) {
  return prometheus::TextSerializer().Serialize(families);
}

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_SERVER_TESTING_FAMILIES_TEXT_H_
