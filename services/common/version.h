// The software version that all programs and the Status call report.
#ifndef LAMPPOST_SERVICES_COMMON_VERSION_H_
#define LAMPPOST_SERVICES_COMMON_VERSION_H_

namespace lamppost {

// The text of the file VERSION, such as "1.2.0" or "1.2.0-rc.1". The build generates the definition.
extern const char kVersion[];

}  // namespace lamppost

#endif  // LAMPPOST_SERVICES_COMMON_VERSION_H_
