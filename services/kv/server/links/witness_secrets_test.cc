#include "services/kv/server/links/witness_secrets.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

namespace lamppost::kv {
namespace {

class WitnessSecretsTest : public ::testing::Test {
 protected:
  v1::WitnessStatus Judge(const security::Secrets& at_node, const security::Secrets& at_witness,
                          const std::vector<std::string>& cluster_ids,
                          const std::vector<std::string>& active_ids = {"ours"}) {
    v1::StatusResponse of_witness;
    for (const security::Secret& secret : at_witness) of_witness.add_secret_tags(TagAtWitness(secret));
    for (const std::string& id : cluster_ids) of_witness.add_witnessed_cluster_ids(id);
    for (const std::string& id : active_ids) of_witness.add_active_cluster_ids(id);
    secrets_.Observe(of_witness);
    v1::WitnessStatus status;
    status.set_answers(true);
    secrets_.Fill(at_node, "ours", &status);
    return status;
  }
  static std::string TagAtWitness(const security::Secret& secret) { return secret.ForWitness().Tag(); }

  const security::Secret old_ = security::Secret::Make().value();
  const security::Secret new_ = security::Secret::Make().value();
  const security::Secret foreign_ = security::Secret::Make().value();
  WitnessSecrets secrets_;
};

TEST_F(WitnessSecretsTest, WitnessOfOnePairNeedsOneSecret) {
  const auto is_old = ::testing::ElementsAre(TagAtWitness(old_));
  EXPECT_THAT(Judge({new_}, {new_, old_}, {"ours"}).old_secret_tags(), is_old);
  EXPECT_THAT(Judge({new_}, {old_, new_}, {"ours"}).old_secret_tags(), is_old);
  EXPECT_THAT(Judge({new_}, {new_}, {}).old_secret_tags(), ::testing::IsEmpty());
  EXPECT_TRUE(Judge({new_, old_}, {old_}, {}).lacks_new_secret());
  EXPECT_FALSE(Judge({new_, old_}, {old_, new_}, {"ours"}).lacks_new_secret());
}

TEST_F(WitnessSecretsTest, SharedWitnessKeepsEverySecretThatAnotherPairMayUse) {
  const std::vector<std::string> ours = {"ours"}, both = {"ours", "theirs"};
  // The other pair may have shared old_ with this pair, while foreign_ belongs to no pair.
  for (const security::Secrets& at_node : {security::Secrets{new_, old_}, security::Secrets{new_}}) {
    const security::Secrets at_witness = {new_, foreign_, old_};
    EXPECT_THAT(Judge(at_node, at_witness, both, both).old_secret_tags(), ::testing::IsEmpty());
    EXPECT_THAT(Judge(at_node, at_witness, both, ours).old_secret_tags(), ::testing::IsEmpty()) << "is down";
    EXPECT_THAT(Judge(at_node, at_witness, ours, both).old_secret_tags(), ::testing::IsEmpty())
        << "is replaced";
  }
}

}  // namespace
}  // namespace lamppost::kv
