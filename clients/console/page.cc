#include "clients/console/page.h"

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "clients/console/embedded.h"
#include "clients/diagram/svg.h"

namespace lamppost::console {

std::map<std::string, PageFile> PageFiles() {
  const diagram::Viewer viewer = diagram::ViewerParts();
  const std::string html =
      absl::StrReplaceAll(kIndexHtml, {{"<!--controls-->", viewer.controls}, {"<!--panel-->", viewer.panel}});
  std::map<std::string, PageFile> files = {
      {"/", {"text/html; charset=utf-8", html}},
      {"/console.css", {"text/css", absl::StrCat(kConsoleCss, viewer.style)}},
      {"/lessons.txt", {"text/plain; charset=utf-8", kLessonsTxt}},
      {"/viewer.js", {"text/javascript", viewer.script}}};
  for (const auto& [name, text] : kEmbeddedFiles) {
    if (absl::EndsWith(name, ".js")) files[absl::StrCat("/", name)] = {"text/javascript", text};
  }
  return files;
}

}  // namespace lamppost::console
