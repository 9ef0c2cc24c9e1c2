#include "services/security/tls_screen.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>
#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/rsa.h>

#include <memory>
#include <string>

#include "services/security/certificate.h"

namespace lamppost::security {
namespace {

using ::testing::HasSubstr;

KeyPtr CurveKey(const char* curve, const char* setting = nullptr, const char* value = nullptr) {
  KeyPtr key(EVP_EC_gen(curve));
  if (setting != nullptr) EVP_PKEY_set_utf8_string_param(key.get(), setting, value);
  return key;
}

// A client and a screened server, which are connected in memory. The parameter is the version of TLS.
class TlsScreenTest : public ::testing::TestWithParam<int> {
 protected:
  TlsScreenTest() {
    for (SSL* const side : {client_.get(), server_.get()}) {
      SSL_set_max_proto_version(side, GetParam());
      SSL_use_certificate(side, CertificateOf(key_.get()).get());
      SSL_use_PrivateKey(side, key_.get());
    }
    SSL_set_verify(server_.get(), SSL_VERIFY_PEER, [](int, X509_STORE_CTX*) { return 1; });
    BIO* ends[2] = {};
    BIO_new_bio_pair(&ends[0], 1 << 20, &ends[1], 1 << 20);
    SSL_set_bio(client_.get(), ends[0], ends[0]);
    SSL_set_bio(server_.get(), ends[1], ends[1]);
    screen_.Attach(server_.get());
  }
  ~TlsScreenTest() override { ERR_clear_error(); }

  CertificatePtr CertificateOf(EVP_PKEY* key) const {
    CertificatePtr certificate(X509_new());
    X509_gmtime_adj(X509_getm_notBefore(certificate.get()), 0);
    X509_gmtime_adj(X509_getm_notAfter(certificate.get()), 1000);
    X509_set_pubkey(certificate.get(), key);
    X509_sign(certificate.get(), key_.get(), EVP_sha256());
    return certificate;
  }
  void AddToChain(const KeyPtr& key, size_t count = 1) {
    const CertificatePtr certificate = CertificateOf(key.get());
    for (size_t i = 0; i < count; ++i) ASSERT_EQ(SSL_add1_chain_cert(client_.get(), certificate.get()), 1);
  }
  bool ShakeHands() {
    for (int i = 0; i < 3; ++i) {
      SSL_connect(client_.get());
      screen_.BeginCall();
      SSL_accept(server_.get());
    }
    return SSL_is_init_finished(server_.get()) == 1;
  }
  void ExpectRefusalBeforeDecoding(const std::string& why) {
    EXPECT_FALSE(ShakeHands());
    EXPECT_THAT(Refusal(), HasSubstr(why));
    EXPECT_EQ(SSL_get0_peer_certificate(server_.get()), nullptr);
  }
  // Returns whether a byte of the client reaches the server.
  bool PassByte() {
    char byte = 'x';
    EXPECT_EQ(SSL_write(client_.get(), &byte, 1), 1);
    screen_.BeginCall();
    return SSL_read(server_.get(), &byte, 1) == 1;
  }
  void UpdateKey() {
    ASSERT_EQ(SSL_key_update(client_.get(), SSL_KEY_UPDATE_NOT_REQUESTED), 1);
    ASSERT_EQ(SSL_do_handshake(client_.get()), 1);
  }
  std::string Refusal() const { return screen_.refusal() == nullptr ? "" : screen_.refusal(); }

  const KeyPtr key_ = CurveKey("P-256");
  const std::unique_ptr<SSL_CTX, Freer<SSL_CTX_free>> context_{SSL_CTX_new(TLS_method())};
  TlsScreen screen_;
  const std::unique_ptr<SSL, Freer<SSL_free>> client_{SSL_new(context_.get())};
  const std::unique_ptr<SSL, Freer<SSL_free>> server_{SSL_new(context_.get())};
};

INSTANTIATE_TEST_SUITE_P(Versions, TlsScreenTest, ::testing::Values(TLS1_2_VERSION, TLS1_3_VERSION));

TEST_P(TlsScreenTest, AcceptsTheLongestChainOfUsualKeys) {
  AddToChain(KeyPtr(EVP_RSA_gen(2048)));
  AddToChain(KeyPtr(EVP_PKEY_Q_keygen(nullptr, nullptr, "ED25519")));
  AddToChain(CurveKey("P-384"), kChainMax - 3);
  ASSERT_TRUE(ShakeHands()) << Refusal();
  EXPECT_TRUE(PassByte());
  EXPECT_EQ(Refusal(), "");
}

TEST_P(TlsScreenTest, RefusesALongerChain) {
  AddToChain(key_, kChainMax);
  ExpectRefusalBeforeDecoding("more than 33 certificates");
}

TEST_P(TlsScreenTest, RefusesACompressedPoint) {
  AddToChain(CurveKey("P-256", OSSL_PKEY_PARAM_EC_POINT_CONVERSION_FORMAT, "compressed"));
  ExpectRefusalBeforeDecoding("unusual key");
}

TEST_P(TlsScreenTest, RefusesAnUnnamedCurve) {
  AddToChain(CurveKey("P-256", OSSL_PKEY_PARAM_EC_ENCODING, "explicit"));
  ExpectRefusalBeforeDecoding("unusual key");
}

TEST_P(TlsScreenTest, RefusesAHelloInTinyRecords) {
  std::string hello = {SSL3_MT_CLIENT_HELLO, 0, 0x40, 0};
  hello.resize(10 * TlsScreen::kRecordsOfCallMax);
  for (const char byte : hello) {
    const char record[] = {SSL3_RT_HANDSHAKE, 3, 1, 0, 1, byte};
    BIO_write(SSL_get_wbio(client_.get()), record, sizeof(record));
  }
  EXPECT_LE(SSL_accept(server_.get()), 0);
  EXPECT_THAT(Refusal(), HasSubstr("records without data"));
  EXPECT_GT(BIO_pending(SSL_get_rbio(server_.get())), 0) << "OpenSSL has read on";
}

class KeyUpdateTest : public TlsScreenTest {};
INSTANTIATE_TEST_SUITE_P(Versions, KeyUpdateTest, ::testing::Values(TLS1_3_VERSION));

TEST_P(KeyUpdateTest, AcceptsAnyNumberOfRareUpdates) {
  ASSERT_TRUE(ShakeHands());
  for (uint64_t i = 0; i < 3 * TlsScreen::kEarlyUpdatesMax; ++i) {
    UpdateKey();
    for (uint64_t j = 0; j < TlsScreen::kRecordsForAnUpdate; ++j) ASSERT_TRUE(PassByte()) << Refusal();
  }
  EXPECT_EQ(Refusal(), "");
}

TEST_P(KeyUpdateTest, EndsAFloodOfUpdates) {
  ASSERT_TRUE(ShakeHands());
  for (int i = 0; i < 100; ++i) UpdateKey();
  EXPECT_FALSE(PassByte());
  EXPECT_THAT(Refusal(), HasSubstr("key updates"));
}

}  // namespace
}  // namespace lamppost::security
