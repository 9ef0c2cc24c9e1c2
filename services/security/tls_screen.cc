#include "services/security/tls_screen.h"

#include <algorithm>

#include "absl/strings/match.h"
#include "absl/strings/string_view.h"
#include "services/security/certificate.h"
#include "third_party/compat/openssl.h"

namespace lamppost::security {
namespace {

// The following functions remove a field from the front of *input. If it is malformed, they leave no input
// and return no bytes.

// A big-endian length of `length_bytes`, and its bytes.
absl::string_view TakeWithLength(absl::string_view* input, size_t length_bytes) {
  size_t length = 0;
  for (const char byte : input->substr(0, length_bytes)) length = length << 8 | static_cast<uint8_t>(byte);
  const bool is_whole = length_bytes + length <= input->size();
  const absl::string_view bytes = is_whole ? input->substr(length_bytes, length) : "";
  input->remove_prefix(is_whole ? length_bytes + length : input->size());
  return bytes;
}

struct DerElement {
  int tag = -1;
  absl::string_view content = {};
};

// Takes only tags of one byte and definite lengths, so that OpenSSL cannot see other borders (X.690, 8.1).
DerElement TakeElement(absl::string_view* input) {
  const int tag = input->size() < 2 ? 0x1f : static_cast<uint8_t>((*input)[0]);
  const int length = input->size() < 2 ? 0 : static_cast<uint8_t>((*input)[1]);
  if ((tag & 0x1f) == 0x1f || length == 0x80 || length > 0x83) {
    *input = {};
    return {};
  }
  input->remove_prefix(length < 0x80 ? 1 : 2);
  return {tag, TakeWithLength(input, length < 0x80 ? 1 : length - 0x80)};
}

// See RFC 5280, section 4.1. OpenSSL computes a square root for a compressed point, and the sender of a curve
// can choose a field in which that is slow.
bool HasCheapKey(absl::string_view certificate) {
  constexpr int kVersionTag = 0xa0;
  constexpr int kFieldsAfterSerial = 4;
  constexpr absl::string_view kRsaPss = "\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a";
  constexpr absl::string_view kUncompressed("\x00\x04", 2);
  absl::string_view parts = TakeElement(&certificate).content;
  absl::string_view fields = TakeElement(&parts).content;
  if (TakeElement(&fields).tag == kVersionTag) TakeElement(&fields);
  for (int i = 0; i < kFieldsAfterSerial; ++i) TakeElement(&fields);
  absl::string_view key_info = TakeElement(&fields).content;
  absl::string_view algorithm = TakeElement(&key_info).content;
  const DerElement key = TakeElement(&key_info);
  const DerElement name = TakeElement(&algorithm);
  if (key.tag != V_ASN1_BIT_STRING || name.tag != V_ASN1_OBJECT) return false;
  if (algorithm.empty() || name.content == kRsaPss) return true;
  const int parameters = TakeElement(&algorithm).tag;
  return parameters == V_ASN1_NULL ||
         (parameters == V_ASN1_OBJECT && absl::StartsWith(key.content, kUncompressed));
}

// Returns the rule that the body of a Certificate message breaks, or null (RFC 8446, section 4.4.2).
const char* CheckChain(absl::string_view body, int version) {
  constexpr const char* kTooLong =
      "its chain has more than 33 certificates or 32 KiB; send only the certificates that are needed";
  static_assert(kChainMax == 33 && TlsScreen::kChainBytesMax == 32 << 10, "the text names the limits");
  if (body.size() > TlsScreen::kChainBytesMax) return kTooLong;
  if (version == TLS1_3_VERSION) TakeWithLength(&body, 1);  // The context.
  absl::string_view list = TakeWithLength(&body, 3);
  for (size_t count = 1; !list.empty(); ++count) {
    if (count > kChainMax) return kTooLong;
    if (!HasCheapKey(TakeWithLength(&list, 3)))
      return "a certificate has an unusual key; use RSA, EdDSA, or a named curve without compression";
    if (version == TLS1_3_VERSION) TakeWithLength(&list, 2);  // The extensions.
  }
  return nullptr;
}

}  // namespace

void TlsScreen::Attach(SSL* connection) {
  SSL_set_options(connection, kSslNoCompressedCertificates);
  SSL_set_msg_callback(connection, &OnMessage);
  SSL_set_msg_callback_arg(connection, this);
}

void TlsScreen::OnMessage(int is_sent, int, int type, const void* bytes, size_t size, SSL* connection,
                          void* screen) {
  auto* const self = static_cast<TlsScreen*>(screen);
  if (is_sent != 0) return;
  const char* refusal = nullptr;
  if (type == SSL3_RT_HEADER) refusal = self->CheckRecord();
  if (type == SSL3_RT_HANDSHAKE && size >= SSL3_HM_HEADER_LENGTH) {
    refusal =
        self->CheckHandshakeMessage(connection, static_cast<unsigned char*>(const_cast<void*>(bytes)), size);
  }
  if (refusal == nullptr) return;
  self->refusal_ = refusal;
  SSL_set_shutdown(connection, SSL_RECEIVED_SHUTDOWN);  // OpenSSL takes no further record.
}

const char* TlsScreen::CheckRecord() {
  ++records_;
  return ++records_of_call_ > kRecordsOfCallMax ? "flood of TLS records without data" : nullptr;
}

const char* TlsScreen::CheckHandshakeMessage(SSL* connection, unsigned char* bytes, size_t size) {
  if (has_finished_) {
    const bool is_flood = ++updates_ > kEarlyUpdatesMax + records_ / kRecordsForAnUpdate;
    return is_flood ? "flood of TLS key updates or renegotiations" : nullptr;
  }
  has_finished_ = bytes[0] == SSL3_MT_FINISHED;
  if (bytes[0] != SSL3_MT_CERTIFICATE) return nullptr;
  unsigned char* const body = bytes + SSL3_HM_HEADER_LENGTH;
  size -= SSL3_HM_HEADER_LENGTH;
  const char* const refusal = CheckChain({reinterpret_cast<char*>(body), size}, SSL_version(connection));
  // OpenSSL decodes this message next, and has no callback that could stop it. With invalid lengths, it gives
  // up before the first certificate. The connection ends in any case, so this only saves the time.
  if (refusal != nullptr) std::fill_n(body, size, 0xff);
  return refusal;
}

}  // namespace lamppost::security
