// Bounds the work that the other end of a TLS connection can cause inside OpenSSL.
//
// OpenSSL decodes the keys of all certificates before any authority is asked, and a crafted key takes a
// thousand times as long as a usual one. It also stays in one call for as long as records without data keep
// arriving. The screen sees each message first, and ends a connection that breaks one of these rules:
//
// | subject      | rule                                                                               |
// | a chain      | has at most kChainMax certificates and kChainBytesMax                              |
// | a key        | is not a compressed point, and brings no group of its own (an unnamed curve, DSA)  |
// | one call     | reads at most kRecordsOfCallMax records                                            |
// | a key update | follows kRecordsForAnUpdate records, except for the first few; so does a new hello |
//
// Not thread-safe.
#ifndef LAMPPOST_SERVICES_SECURITY_TLS_SCREEN_H_
#define LAMPPOST_SERVICES_SECURITY_TLS_SCREEN_H_

#include <openssl/ssl.h>

#include <cstddef>
#include <cstdint>

namespace lamppost::security {

class TlsScreen {
 public:
  static constexpr size_t kChainBytesMax = size_t{32} << 10;
  static constexpr uint64_t kRecordsOfCallMax = 256;
  static constexpr uint64_t kRecordsForAnUpdate = 1000;
  static constexpr uint64_t kEarlyUpdatesMax = 8;

  TlsScreen() = default;
  TlsScreen(const TlsScreen&) = delete;
  TlsScreen& operator=(const TlsScreen&) = delete;

  // Call it before the handshake. The screen must outlive all calls on the connection.
  void Attach(SSL* connection);
  // Call it before each step of the handshake, each read and each write.
  void BeginCall() { records_of_call_ = 0; }
  // The broken rule, as one of a few texts for the log, or null. Once it is set, close the connection,
  // whatever OpenSSL has returned.
  const char* refusal() const { return refusal_; }

 private:
  static void OnMessage(int is_sent, int version, int type, const void* bytes, size_t size, SSL* connection,
                        void* screen);
  // These return the broken rule, or null.
  const char* CheckRecord();
  const char* CheckHandshakeMessage(SSL* connection, unsigned char* bytes, size_t size);

  uint64_t records_ = 0;
  uint64_t records_of_call_ = 0;
  uint64_t updates_ = 0;
  bool has_finished_ = false;  // The other end has completed its part of the handshake.
  const char* refusal_ = nullptr;
};

}  // namespace lamppost::security

#endif  // LAMPPOST_SERVICES_SECURITY_TLS_SCREEN_H_
