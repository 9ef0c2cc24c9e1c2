#include "services/server/http/http_client.h"

#include <array>
#include <boost/asio/ip/tcp.hpp>
#include <boost/beast/http/parser.hpp>
#include <boost/beast/http/string_body.hpp>
#include <chrono>

#include "absl/strings/str_cat.h"

namespace lamppost {

absl::StatusOr<std::string> HttpGet(const std::string& host, int port, const std::string& path,
                                    int64_t timeout_ms) {
  boost::asio::ip::tcp::iostream stream;
  stream.expires_after(std::chrono::milliseconds(timeout_ms));
  stream.connect(host, absl::StrCat(port));
  stream << "GET " << path << " HTTP/1.0\r\nHost: localhost\r\n\r\n" << std::flush;
  std::string bytes;
  for (std::array<char, 4096> block; stream && bytes.size() < (8 << 20);) {
    bytes.append(block.data(), stream.read(block.data(), block.size()).gcount());
  }
  if (bytes.empty()) return absl::UnavailableError(stream.error().message());
  boost::beast::http::response_parser<boost::beast::http::string_body> parser;
  parser.eager(true);
  boost::system::error_code error;
  parser.put(boost::asio::buffer(bytes), error);
  if (!error && !parser.is_done()) parser.put_eof(error);
  if (error) return absl::UnavailableError(error.message());
  if (parser.get().result_int() != 200)
    return absl::UnavailableError(absl::StrCat("HTTP status ", parser.get().result_int()));
  return parser.release().body();
}

}  // namespace lamppost
