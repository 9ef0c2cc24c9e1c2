// The files of the console's page.
#ifndef LAMPPOST_CLIENTS_CONSOLE_PAGE_H_
#define LAMPPOST_CLIENTS_CONSOLE_PAGE_H_

#include <map>
#include <string>

namespace lamppost::console {

struct PageFile {
  std::string content_type;
  std::string text;
};

// Returns all files by their paths, such as "/" and "/main.js". Pure.
std::map<std::string, PageFile> PageFiles();

}  // namespace lamppost::console

#endif  // LAMPPOST_CLIENTS_CONSOLE_PAGE_H_
