#include "services/kv/core/testing/script.h"

#include <algorithm>
#include <cctype>

#include "absl/strings/escaping.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "services/common/check.h"
#include "services/common/error.h"
#include "services/kv/core/replication/membership.h"
#include "services/kv/core/store/conflict.h"
#include "services/kv/core/store/record_codec.h"
#include "services/kv/core/testing/blocks.h"
#include "services/kv/core/testing/lose_version.h"
#include "services/kv/core/testing/operations.h"
#include "services/kv/core/testing/store_audit.h"
#include "services/kv/core/value/limits.h"
#include "services/kv/core/value/map_value.h"

namespace lamppost::kv::testing {
namespace {

constexpr int kStabilizeRounds = 60;

constexpr size_t kNodesMax = 7;
constexpr uint64_t kRunTickMs = 50;  // How often the nodes run during `run` and `step`.
constexpr uint64_t kStepMsMax = 3000;
constexpr uint64_t kRunMsMax = 600'000;

// Words in brackets are optional, and "…" repeats the previous word. Script::Fits defines the words in
// capitals.
constexpr absl::string_view kUsages[] = {"cluster NEW_NODE …",
                                         "node NEW_NODE [NAME=VALUE] …",
                                         "tuning NAME=NUMBER …",
                                         "bug NAME",
                                         "clock logical|hybrid [NODE]",
                                         "wall NODE DELTA",
                                         "start STOPPED_NODE …",
                                         "restart STOPPED_NODE …",
                                         "stop NODE",
                                         "crash NODE [unnoticed]",
                                         "wipe STOPPED_NODE",
                                         "save NODE",
                                         "restore STOPPED_NODE [NODE]",

                                         "tamper NODE KEY [VALUE]",
                                         "put RUNNING_NODE KEY VALUE [NAME=VALUE] …",
                                         "incr RUNNING_NODE KEY DELTA [NAME=VALUE] …",
                                         "expire RUNNING_NODE KEY ttl=NUMBER|persist [NAME=VALUE] …",
                                         "del RUNNING_NODE KEY [NAME=VALUE] …",
                                         "write RUNNING_NODE OPERATION …",
                                         "map put RUNNING_NODE KEY FIELD VALUE [NAME=VALUE] …",
                                         "map incr RUNNING_NODE KEY FIELD DELTA [NAME=VALUE] …",
                                         "map del RUNNING_NODE KEY FIELD [NAME=VALUE] …",
                                         "set add|del RUNNING_NODE KEY MEMBER [NAME=VALUE] …",
                                         "get NODE KEY",
                                         "seen NODE KEY",
                                         "ledger NODE",
                                         "resolve RUNNING_NODE KEY VALUE [VERSION] [field=NAME]",
                                         "resolve RUNNING_NODE KEY VALUE field=NAME",
                                         "session on|off",
                                         "member add|remove RUNNING_NODE NODE [force]",
                                         "status [NODE]",
                                         "wire",
                                         "deliver MESSAGE [WHICH]",
                                         "drop MESSAGE [WHICH]",
                                         "repeat MESSAGE [WHICH]",
                                         "double MESSAGE [WHICH]",
                                         "hold MESSAGE [WHICH]",
                                         "last MESSAGE",
                                         "release [MESSAGE]",
                                         "cut FROM->TO",
                                         "cut NODE NODE|*",
                                         "delay NODE NODE|* NUMBERms",
                                         "lose NODE NODE|* NUMBER%",
                                         "pause NODE",
                                         "resume NODE",
                                         "mend",
                                         "mend NODE NODE|*",
                                         "disconnect NODE NODE",
                                         "connect",
                                         "tick NUMBERms",
                                         "run NUMBERms",
                                         "step",
                                         "stabilize"};

template <auto member, uint64_t min = 0, uint64_t max = UINT64_MAX>
void SetParameter(uint64_t number, Tuning* tuning) {
  tuning->*member = std::clamp(number, min, max);
}

// The parameters of the command `tuning`.
constexpr std::pair<absl::string_view, void (*)(uint64_t, Tuning*)> kParameters[] = {
    {"latency_ms", SetParameter<&Tuning::latency_ms, 1>},
    {"seed", SetParameter<&Tuning::seed>},
    {"wall_ms", SetParameter<&Tuning::wall_ms, 0, kUnixMsMax>},
    {"tombstone_retention_ms", SetParameter<&Tuning::tombstone_retention_ms>},
    {"chunk_bytes", SetParameter<&Tuning::chunk_bytes>},
    {"window_bytes", SetParameter<&Tuning::window_bytes>},
    {"full_sync_keys_min", SetParameter<&Tuning::full_sync_keys_min>},
    {"relay_ms", SetParameter<&Tuning::relay_ms>},
    {"live_gather_ms", SetParameter<&Tuning::live_gather_ms>},
    {"live_gather_bytes", SetParameter<&Tuning::live_gather_bytes>},
    {"repair_after_ms", SetParameter<&Tuning::repair_after_ms>},
    {"requests_max", SetParameter<&Tuning::requests_max>},
    {"ledger_entries_max", SetParameter<&Tuning::ledger_entries_max>}};

// Returns the patterns of the words that a command accepts in the place of NAME=VALUE or NAME=NUMBER.
std::vector<std::string> OptionsOf(absl::string_view verb) {
  if (verb == "node") return {"id=NAME", "cluster=NAME", "peers=NODES"};
  if (verb != "tuning") return {"ttl=NUMBER", "id=NAME", "if=absent", "if=present", "if=no-expiry"};
  std::vector<std::string> options;
  for (const auto& [name, set] : kParameters) options.push_back(absl::StrCat(name, "=NUMBER"));
  return options;
}

// Returns the number at the beginning of a word such as "250ms".
std::optional<uint64_t> NumberOf(absl::string_view word, absl::string_view unit = "") {
  uint64_t number = 0;
  if (!absl::ConsumeSuffix(&word, unit) || !absl::SimpleAtoi(word, &number)) return std::nullopt;
  return number;
}

// Keys and values may contain the escape sequences of C, such as \040 for a space.
std::string Unescaped(absl::string_view word) {
  std::string text;
  return absl::CUnescape(word, &text) ? text : std::string(word);
}

Value TextOf(absl::string_view text) {
  return Value{Value::Kind::kText, Unescaped(text)};
}

// Whether the packet carries a write of this key, or of any client's key if `key` is empty.
bool CarriesKey(const Packet& packet, absl::string_view key) {
  if (packet.IsAnswer()) return false;
  const std::vector<KeyedVersion>& entries = EntriesOf(std::get<SyncMessage>(packet.body));
  return std::any_of(entries.begin(), entries.end(), [key](const KeyedVersion& entry) {
    return key.empty() ? !IsSystemKey(entry.key) : entry.key == key;
  });
}

// Written as "A->B".
struct LinkEnds {
  std::string from;
  std::string to;
};

LinkEnds ParseDirection(const std::string& word) {
  const std::pair<std::string, std::string> ends = absl::StrSplit(word, absl::MaxSplits("->", 1));
  return {ends.first, ends.second};
}

std::pair<std::string, std::string> SplitOption(const std::string& word) {
  return absl::StrSplit(word, absl::MaxSplits('=', 1));
}

// "x=1" writes, "-x" deletes.
Operation ParseOperation(const std::string& word) {
  if (absl::StartsWith(word, "-")) return {word.substr(1), action::Delete()};
  const auto [key, text] = SplitOption(word);
  return {key, action::Put{TextOf(text)}};
}

// Applies the words from `first` on: "id=…" to the write, and "ttl=MS" or "if=absent|present|no-expiry" to
// its first operation.
void ApplyOptions(const std::vector<std::string>& words, size_t first, Proposal* proposal) {
  std::optional<uint64_t> ttl_ms;
  bool if_no_expiry = false;
  WriteCondition condition;
  for (size_t i = first; i < words.size(); ++i) {
    const auto [name, value] = SplitOption(words[i]);
    if (name == "id") proposal->request_id = Unescaped(value);
    if (name == "ttl") ttl_ms = std::min<uint64_t>(NumberOf(value).value_or(0), UINT32_MAX);
    if (words[i] == "if=absent") condition.kind = WriteCondition::Kind::kAbsent;
    if (words[i] == "if=present") condition.kind = WriteCondition::Kind::kPresent;
    if_no_expiry |= words[i] == "if=no-expiry";
  }
  if (proposal->operations.empty()) return;
  Operation& operation = proposal->operations.front();
  operation.condition = condition;
  const bool has_passed = ttl_ms == 0u && operation.Is<action::Expire>();
  AskForExpiry(has_passed ? Expiry::Passed() : Expiry::After(ttl_ms.value_or(0)), if_no_expiry,
               &operation.action);
}

}  // namespace

std::string Script::Play(const std::string& text) {
  return PlayBlocks(text, [this](const std::string& line) { return Run(line); });
}

absl::StatusOr<std::string> Script::Run(const std::string& line) {
  if (absl::Status status = Command(line); !status.ok()) return status;
  return std::exchange(output_, "");
}

void Script::Print(const std::string& line) {
  if (!is_quiet_) absl::StrAppend(&output_, line, "\n");
}

void Script::OnCommitted(NodeIndex node, const Output& output, CrashPoint crash) {
  for (const std::string& line : DescribeGroup(*cluster_, node, output, crash, detail_)) Print(line);
  for (const Reply& reply : output.replies) {
    if (session_ && reply.result.ok() && crash == CrashPoint::kNone)
      session_->Raise(reply.result->version.origin, reply.result->version.counter);
  }
}

Cluster& Script::cluster() {
  if (cluster_ == nullptr) cluster_ = std::make_unique<Cluster>(specs_, tuning_, this);
  return *cluster_;
}

absl::Status Script::Command(const std::string& line) {
  Words words = absl::StrSplit(line, ' ', absl::SkipEmpty());
  is_quiet_ = !words.empty() && words[0] == "quietly";
  if (is_quiet_) words.erase(words.begin());
  CrashPoint crash = CrashPoint::kNone;
  if (!words.empty() && words[0] == "dying") {
    const size_t node_at = words.size() > 6 && Fits("map|set", words[4]) ? 6 : 5;
    if (words.size() < 6 || !Fits("commit:|send:", words[3]) ||
        !Fits("put|incr|expire|del|write|map|set", words[4]) || words[1] != words[node_at]) {
      return absl::InvalidArgumentError(
          absl::StrCat("cannot run '", line, "': the form is dying A before commit:|send: put A …"));
    }
    crash = words[3] == "commit:" ? CrashPoint::kBeforeCommit : CrashPoint::kBeforeSend;
    words.erase(words.begin(), words.begin() + 4);
  }
  if (words.empty()) return absl::OkStatus();
  absl::Status status = CheckUsage(words);
  if (status.ok() && words[0] == "bug" && !SwitchBugOn(words[1]))
    status = absl::InvalidArgumentError(
        "unknown bug; only the playground has those of tests/mutations/mutation.cc");
  if (!status.ok()) return WithMessage(status, absl::StrCat("cannot run '", line, "': ", status.message()));
  if (SetUp(words)) return absl::OkStatus();
  const bool is_known = Process(words) || Clocks(words) || Disk(words) || Client(words, crash) ||
                        Fields(words, crash) || Members(words) || LedgerOf(words) || Faults(words) ||
                        Network(words) || Wire(words) || Inspect(words);
  LAMPPOST_CHECK(is_known, "a command of kUsages is not implemented");
  OnCommand(words);
  return absl::OkStatus();
}

absl::Status Script::CheckUsage(const Words& words) const {
  const auto invalid = [](const auto&... parts) {
    return absl::InvalidArgumentError(absl::StrCat(parts...));
  };
  const std::string& verb = words[0];
  const size_t added = verb == "cluster" ? words.size() - 1 : verb == "node" ? 1 : 0;
  if (specs_.size() + added > kNodesMax) return invalid("a cluster has at most ", kNodesMax, " nodes");
  if (cluster_ != nullptr && (added > 0 || verb == "tuning"))
    return invalid("it belongs before the first start");
  if (verb == "run" && NumberOf(words.back(), "ms") > kRunMsMax)
    return invalid("use tick for more than ", kRunMsMax, "ms");
  if (verb == "cluster") {
    for (auto name = words.begin() + 1; name != words.end(); ++name) {
      if (std::find(words.begin() + 1, name, *name) != name) return invalid("it names ", *name, " twice");
    }
  }
  std::vector<absl::string_view> forms;
  for (const absl::string_view usage : kUsages) {
    if (usage.substr(0, usage.find(' ')) != verb) continue;
    forms.push_back(usage);
    std::vector<absl::string_view> patterns = absl::StrSplit(usage, ' ');
    if (patterns.back() == "…") {
      patterns.pop_back();
      patterns.resize(std::max(patterns.size(), words.size()), absl::string_view(patterns.back()));
    }
    bool fits = words.size() <= patterns.size();
    for (size_t i = 1; fits && i < patterns.size(); ++i) {
      const bool is_optional =
          absl::ConsumePrefix(&patterns[i], "[") && absl::ConsumeSuffix(&patterns[i], "]");
      fits = i < words.size() ? Fits(patterns[i], words[i]) : is_optional;
    }
    if (!fits) continue;
    const std::vector<std::string> options = OptionsOf(verb);
    bool is_option = false;
    for (size_t i = 1; i < words.size(); ++i) {
      is_option |= absl::StartsWith(patterns[i], "NAME=") ||
                   (patterns[i] == "OPERATION" && absl::StartsWith(words[i], "id="));
      if (is_option && !Fits(absl::StrJoin(options, "|"), words[i]))
        return invalid(words[i], " is not an option; use ", absl::StrJoin(options, ", "));
    }
    return absl::OkStatus();
  }
  return forms.empty() ? invalid("there is no such command")
                       : invalid("the form is ", absl::StrJoin(forms, ", or "));
}

bool Script::Fits(absl::string_view pattern, const std::string& word) const {
  if (const size_t bar = pattern.find('|'); bar != pattern.npos)
    return Fits(pattern.substr(0, bar), word) || Fits(pattern.substr(bar + 1), word);
  const bool is_node = std::any_of(specs_.begin(), specs_.end(),
                                   [&word](const NodeSpec& spec) { return spec.address == word; });
  const bool is_up = is_node && cluster_ != nullptr && cluster_->IsUp(cluster_->Find(word));
  if (pattern == "NODE") return is_node;
  if (pattern == "NEW_NODE") return !is_node && CheckNodeId(word).ok();
  if (pattern == "RUNNING_NODE") return is_up;
  if (pattern == "STOPPED_NODE") return is_node && !is_up;
  if (pattern == "FROM->TO")
    return Fits("NODE", ParseDirection(word).from) && Fits("NODE", ParseDirection(word).to);
  if (pattern == "MESSAGE") return word[0] == '#' ? Fits("NUMBER", word.substr(1)) : Fits("FROM->TO", word);
  if (pattern == "DELTA") return IntegerOf(TextOf(word)).has_value();
  if (pattern == "WHICH")
    return word == "all" || absl::StartsWith(word, "key=") ||
           NumberOf(word).value_or(UINT64_MAX) <= Cluster::kWirePacketsMax;
  if (absl::ConsumePrefix(&pattern, "NAME="))
    return word[0] != '-' && absl::StrContains(word, '=') && Fits(pattern, word.substr(word.find('=') + 1));
  if (const size_t equals = pattern.find('='); equals != pattern.npos) {
    return absl::StartsWith(word, pattern.substr(0, equals + 1)) &&
           Fits(pattern.substr(equals + 1), word.substr(equals + 1));
  }
  if (pattern == "VERSION") return absl::StrContains(word, '@');
  if (absl::ConsumePrefix(&pattern, "NUMBER")) return NumberOf(word, pattern).has_value();
  return std::isupper(pattern[0]) != 0 || pattern == word;
}

bool Script::SetUp(const Words& words) {
  if (words[0] == "cluster") {
    for (NodeSpec& spec : FullMesh(Words(words.begin() + 1, words.end()))) specs_.push_back(std::move(spec));
  } else if (words[0] == "node") {
    AddNode(words);
  } else if (words[0] == "tuning") {
    SetTuning(words);
  } else if (words[0] != "bug") {
    return false;
  }
  return true;
}

void Script::AddNode(const Words& words) {
  NodeSpec spec;
  spec.address = spec.node_id = words[1];
  for (size_t i = 2; i < words.size(); ++i) {
    const auto [name, value] = SplitOption(words[i]);
    if (name == "id") spec.node_id = value;
    if (name == "cluster") spec.cluster = value;
    if (name == "peers") spec.peers = absl::StrSplit(value, ',', absl::SkipEmpty());
  }
  specs_.push_back(std::move(spec));
}

void Script::SetTuning(const Words& words) {
  for (size_t i = 1; i < words.size(); ++i) {
    const auto [name, value] = SplitOption(words[i]);
    for (const auto& [known, set] : kParameters) {
      if (name == known) set(*NumberOf(value), &tuning_);
    }
  }
}

bool Script::Process(const Words& words) {
  if (words[0] == "start" || words[0] == "restart") {
    for (size_t i = 1; i < words.size(); ++i) {
      const absl::Status status = cluster().Start(Node(words[i]));
      if (!status.ok()) Print(absl::StrCat(words[i], " does not start: ", status.message()));
    }
  } else if (words[0] == "stop") {
    cluster().Stop(Node(words[1]));
  } else if (words[0] == "crash") {
    const bool unnoticed = words.size() > 2 && words[2] == "unnoticed";
    cluster().Crash(Node(words[1]), unnoticed ? Notice::kLater : Notice::kAtOnce);
  } else {
    return false;
  }
  return true;
}

bool Script::Clocks(const Words& words) {
  if (words[0] == "wall") {
    cluster().SetWallOffset(Node(words[1]), *IntegerOf(TextOf(words[2])));
    return true;
  }
  if (words[0] != "clock") return false;
  for (NodeIndex node = 0; node < cluster().size(); ++node) {
    if (words.size() > 2 && node != Node(words[2])) continue;
    cluster().SetClock(node, words[1] == "hybrid" ? ClockKind::kHybrid : ClockKind::kLogical);
  }
  return true;
}

bool Script::Disk(const Words& words) {
  if (words[0] == "wipe") {
    cluster().ExchangeDisk(Node(words[1]), std::make_unique<MemoryStorage>());
  } else if (words[0] == "save") {
    saved_[Node(words[1])] = cluster().CopyDisk(Node(words[1]));
  } else if (words[0] == "restore") {
    std::unique_ptr<MemoryStorage>& copy = saved_[Node(words.back())];
    LAMPPOST_CHECK(copy != nullptr, "there is no copy of this disk; save it first");
    cluster().ExchangeDisk(Node(words[1]), std::move(copy));
    copy = cluster().CopyDisk(Node(words[1]));
  } else if (words[0] == "tamper" && words[2][0] == '-') {
    const NodeIndex node = Node(words[1]);
    cluster().Tamper(node, LoseVersion(cluster().disk(node), words[2].substr(1)));
  } else if (words[0] == "tamper") {
    Tamper(Node(words[1]), words[2], words.back());
  } else {
    return false;
  }
  return true;
}

void Script::Tamper(NodeIndex node, const std::string& key, const std::string& text) {
  const auto contents = Dump(cluster().disk(node), Tombstones::kIncluded);
  const auto it = contents.find(key);
  LAMPPOST_CHECK(it != contents.end(), "the key to tamper with does not exist");
  Version version = it->second;
  version.value = TextOf(text);
  WriteBatch batch;
  Dictionary dictionary = ReadState(cluster().disk(node)).value().dictionary;
  batch.Put(Space::kData, key, RecordEncoder(&dictionary).Encode(version, Arrival()));
  cluster().Tamper(node, batch);
}

bool Script::Client(const Words& words, CrashPoint crash) {
  Proposal proposal;
  size_t parsed = 0;
  if (words[0] == "put" || words[0] == "incr") {
    const Value value = TextOf(words[3]);
    proposal.operations.emplace_back(
        Unescaped(words[2]),
        words[0] == "put" ? Action(action::Put{value}) : action::Increment{IntegerOf(value).value_or(0)});
    parsed = 4;
  } else if (words[0] == "expire") {
    proposal.operations.emplace_back(Unescaped(words[2]), action::Expire());
    parsed = 3;
  } else if (words[0] == "del") {
    proposal.operations.push_back({Unescaped(words[2]), action::Delete()});
    parsed = 3;
  } else if (words[0] == "write") {
    for (parsed = 2; parsed < words.size() && !absl::StartsWith(words[parsed], "id="); ++parsed) {
      proposal.operations.push_back(ParseOperation(words[parsed]));
    }
  } else {
    return false;
  }
  ApplyOptions(words, parsed, &proposal);
  Submit(Node(words[1]), std::move(proposal), crash);
  return true;
}

bool Script::Fields(const Words& words, CrashPoint crash) {
  if (words[0] != "map" && words[0] != "set") return false;
  FieldChange field{Unescaped(words[4])};
  size_t parsed = 5;
  if (words[1] == "put") field.value = TextOf(words[parsed++]);
  if (words[1] == "incr") field.delta = IntegerOf(TextOf(words[parsed++]));
  if (words[1] == "add") field.value = Value();
  Proposal proposal;
  MapChange change{words[0] == "map" ? Value::Kind::kMap : Value::Kind::kSet, {std::move(field)}};
  proposal.operations.emplace_back(Unescaped(words[3]), action::ChangeFields{std::move(change)});
  ApplyOptions(words, parsed, &proposal);
  Submit(Node(words[2]), std::move(proposal), crash);
  return true;
}

// Checks a client's write as the server does, and proposes it.
void Script::Submit(NodeIndex node, Proposal proposal, CrashPoint crash) {
  if (const absl::Status status = CheckProposal(proposal, {}); !status.ok())
    return Print(absl::StrCat(cluster().spec(node).address, " replies ", ErrorReason(status)));
  Propose(node, std::move(proposal), crash);
}

void Script::Propose(NodeIndex node, Proposal proposal, CrashPoint crash) {
  proposal.id = next_proposal_++;
  if (session_ && cluster().Follow(node, session_->Max())) proposal.session = *session_;
  cluster().Run(node, [&](Replicator* replicator) { replicator->Propose(std::move(proposal)); }, crash);
}

bool Script::MayRead(NodeIndex node) {
  return cluster().IsUp(node) &&
         (!session_ || MayServe(cluster().replicator(node).version_vector(), *session_));
}

bool Script::Members(const Words& words) {
  if (words[0] != "member") return false;
  const NodeSpec& named = cluster().spec(Node(words[3]));
  const Removal removal = words.size() > 4 && words[4] == "force" ? Removal::kForced : Removal::kIfAway;
  absl::Status refusal;
  cluster().Run(Node(words[2]), [&](Replicator* replicator) {
    auto proposal = words[1] == "add"
                        ? replicator->view().members().PlanAddition(named.node_id, named.address)
                        : replicator->view().members().PlanRemoval(named.node_id, removal);
    refusal = proposal.status();
    if (!proposal.ok() || proposal->operations.empty()) return;
    proposal->id = next_proposal_++;
    replicator->Propose(*std::move(proposal));
  });
  if (!refusal.ok()) Print(absl::StrCat(words[2], " refuses: ", ErrorReason(refusal)));
  return true;
}

bool Script::LedgerOf(const Words& words) {
  if (words[0] == "ledger") {
    const auto stored = Dump(cluster().disk(Node(words[1])), Tombstones::kLeftOut);
    for (const auto& [key, version] : stored) {
      if (IsLedgerKey(key)) Print(Describe(key, version));
    }
    return true;
  }
  if (words[0] != "resolve") return false;
  ResolutionRequest resolution_request;
  resolution_request.key = Unescaped(words[2]);
  absl::string_view field = words.back();
  if (words.size() > 4 && absl::ConsumePrefix(&field, "field=")) resolution_request.field = Unescaped(field);
  if (words.size() > (resolution_request.field ? 5 : 4)) {  // The loser, as COUNTER@NODE.INCARNATION.
    const size_t at = words[4].find('@');
    const size_t dot = words[4].rfind('.');
    resolution_request.loser = {
        NumberOf(words[4].substr(0, at)).value_or(0),
        {words[4].substr(at + 1, dot - at - 1), NumberOf(words[4].substr(dot + 1)).value_or(0)}};
  }
  resolution_request.keep = words[3] == "loser"    ? Resolution::kLoserKept
                            : words[3] == "winner" ? Resolution::kWinnerKept
                                                   : Resolution::kOtherValue;
  resolution_request.value = TextOf(words[3]);
  Proposal proposal;
  proposal.resolution_request = std::move(resolution_request);
  Propose(Node(words[1]), std::move(proposal), CrashPoint::kNone);
  return true;
}

bool Script::Faults(const Words& words) {
  const std::string& verb = words[0];
  if (verb == "pause") {
    cluster().Pause(Node(words[1]));
  } else if (verb == "resume") {
    cluster().Resume(Node(words[1]));
  } else if (verb == "mend" && words.size() == 1) {
    cluster().MendAll();
  } else if (verb == "cut" && words.size() == 2) {
    const LinkEnds direction = ParseDirection(words[1]);
    cluster().Cut(Node(direction.from), Node(direction.to));
  } else if (verb == "mend" || verb == "cut" || verb == "delay" || verb == "lose") {
    LinkFault fault;
    fault.cut = verb == "cut";
    if (verb == "delay") fault.delay_ms = *NumberOf(words[3], "ms");
    if (verb == "lose") fault.drop = *NumberOf(words[3], "%") / 100.0;
    const NodeIndex node = Node(words[1]);
    for (NodeIndex other = 0; other < cluster().size(); ++other) {
      if (other == node || (words[2] != "*" && other != Node(words[2]))) continue;
      for (const auto& [from, to] : {std::pair(node, other), std::pair(other, node)}) {
        fault.IsNone() ? cluster().Mend(from, to) : cluster().SetFault(from, to, fault);
      }
    }
  } else {
    return false;
  }
  return true;
}

bool Script::Network(const Words& words) {
  if (words[0] == "disconnect") {
    cluster().Disconnect(Node(words[1]), Node(words[2]));
  } else if (words[0] == "connect") {
    cluster().Connect();
  } else if (words[0] == "tick") {
    TickAll(*NumberOf(words[1], "ms"));
  } else if (words[0] == "run") {
    RunUntil(cluster().now_ms() + *NumberOf(words[1], "ms"), [](const Packet&) { return false; });
  } else if (words[0] == "step") {
    RunUntil(cluster().now_ms() + kStepMsMax, [](const Packet& packet) { return CarriesKey(packet, ""); });
  } else if (words[0] == "stabilize") {
    Stabilize();
  } else {
    return false;
  }
  return true;
}

bool Script::Wire(const Words& words) {
  const std::string& verb = words[0];
  std::deque<Packet>& wire = cluster().wire();
  if (verb == "release" && words.size() == 1) {
    while (!held_.empty()) Handle(verb, &held_, held_.size() - 1);
    return true;
  }
  if (!Fits("deliver|drop|repeat|double|hold|last|release", verb)) return false;
  absl::string_view which = words.size() > 2 ? words[2] : absl::string_view("1");
  const bool is_by_key = absl::ConsumePrefix(&which, "key=");
  const std::optional<uint64_t> number = words[1][0] == '#' ? NumberOf(words[1].substr(1)) : std::nullopt;
  const LinkEnds direction = ParseDirection(words[1]);
  const auto matches = [&](const Packet& packet) {
    if (number) return packet.number == *number;
    return packet.from == Node(direction.from) && packet.to == Node(direction.to) &&
           (!is_by_key || CarriesKey(packet, Unescaped(which)));
  };
  const bool is_held = verb == "release" || (number && std::any_of(held_.begin(), held_.end(), matches));
  std::deque<Packet>& packets = is_held ? held_ : wire;
  uint64_t count =
      is_by_key ? 1 : NumberOf(which).value_or(std::count_if(packets.begin(), packets.end(), matches));
  for (; count > 0; --count) {
    auto packet = std::find_if(packets.begin(), packets.end(), matches);
    if (packet == packets.end()) {
      Print("nothing is on the wire");
      break;
    }
    if (verb == "last") packet = std::next(std::find_if(packets.rbegin(), packets.rend(), matches)).base();
    Handle(verb, &packets, packet - packets.begin());
  }
  return true;
}

// Applies a command to one packet, which is on the wire or held.
void Script::Handle(const std::string& verb, std::deque<Packet>* packets, size_t index) {
  Packet packet = (*packets)[index];
  if (verb == "double") return cluster().Duplicate(std::move(packet));
  if (verb != "repeat") packets->erase(packets->begin() + index);
  if (verb == "drop") {
    Print(absl::StrCat("lost: ", Describe(packet, cluster())));
    OnLost(packet);
  } else if (verb == "hold") {
    held_.push_back(std::move(packet));
  } else if (verb == "last" || verb == "release") {
    packet.due_ms = cluster().now_ms();
    cluster().wire().push_front(std::move(packet));
  } else {
    cluster().Receive(packet.to, {packet});
  }
}

// Advances the time to end_ms, and delivers each packet when it is due. Stops early after a packet for which
// is_last returns true.
void Script::RunUntil(uint64_t end_ms, const std::function<bool(const Packet&)>& is_last) {
  detail_ = Detail::kEssential;
  std::deque<Packet>& wire = cluster().wire();
  for (bool is_done = false; !is_done;) {
    const uint64_t now_ms = cluster().now_ms();
    const auto due = std::find_if(wire.begin(), wire.end(),
                                  [now_ms](const Packet& packet) { return packet.due_ms <= now_ms; });
    is_done = due != wire.end() ? is_last(*due) : now_ms >= end_ms;
    if (due != wire.end()) {
      Handle("deliver", &wire, due - wire.begin());
    } else if (!is_done) {
      cluster().Connect();
      TickAll(std::min(kRunTickMs, end_ms - now_ms));
    }
  }
  detail_ = Detail::kAll;
}

void Script::TickAll(uint64_t ms) {
  cluster().Advance(ms);
  for (NodeIndex node = 0; node < cluster().size(); ++node) cluster().RunUntilIdle(node);
}

bool Script::IsSettled() const {
  for (NodeIndex node = 0; node < cluster_->size(); ++node) {
    if (!cluster_->IsUp(node)) continue;
    const ReplicatorView& replicator = cluster_->replicator(node);
    if (!replicator.IsIncarnationDecided()) return false;
    for (const Peer& peer : replicator.peers()) {
      if (!peer.is_retired() && peer.link().state() == LinkState::kDown && IsReachable(node, peer))
        return false;
      if (!peer.link().IsUp()) continue;
      if (peer.link().state() != LinkState::kLive && peer.link().state() != LinkState::kRefused) return false;
      if (peer.link().state() == LinkState::kLive &&
          !Agree(peer.report().version_vector, replicator.version_vector()))
        return false;
    }
  }
  return true;
}

// Whether a link from the node to this peer can be opened.
bool Script::IsReachable(NodeIndex node, const Peer& peer) const {
  const NodeIndex to = cluster_->Find(peer.address());
  return cluster_->IsUp(to) && !cluster_->IsCut(node, to) && !cluster_->IsCut(to, node);
}

void Script::Stabilize() {
  detail_ = Detail::kEssential;
  std::deque<Packet>& wire = cluster().wire();
  int round = 0;
  for (; round < kStabilizeRounds; ++round) {
    while (!wire.empty()) {
      const Packet packet = std::move(wire.front());
      wire.pop_front();
      cluster().Receive(packet.to, {packet});
    }
    if (round > 0 && IsSettled()) break;
    cluster().Connect();
    TickAll(250);
  }
  if (round == kStabilizeRounds) Print("does not settle");
  detail_ = Detail::kAll;
}

bool Script::Inspect(const Words& words) {
  if (words[0] == "status") {
    for (NodeIndex node = 0; node < cluster().size(); ++node) {
      if (words.size() > 1 && node != Node(words[1])) continue;
      Print(DescribeNode(cluster(), node));
    }
    return true;
  }
  if (words[0] == "wire") {
    for (const Packet& packet : cluster().wire()) Print(Describe(packet, cluster()));
    if (cluster().wire().empty()) Print("nothing is on the wire");
    return true;
  }
  if (words[0] == "session") {
    session_ = words[1] == "on" ? std::optional(VersionVector()) : std::nullopt;
    return true;
  }
  if (words[0] != "get" && words[0] != "seen") return false;
  if (session_ && !MayRead(Node(words[1]))) {
    Print(absl::StrCat(words[1], " is behind the session"));
    return true;
  }
  if (session_) session_->RaiseAll(cluster().replicator(Node(words[1])).data().LastWrites());
  const auto contents = Dump(cluster().disk(Node(words[1])), Tombstones::kIncluded);
  const auto it = contents.find(Unescaped(words[2]));
  OnRead(Node(words[1]), Unescaped(words[2]), it == contents.end() ? nullptr : &it->second);
  if (it == contents.end()) {
    Print(absl::StrCat(words[2], " is not there"));
  } else if (words[0] == "get") {
    Print(Describe(it->first, it->second));
  } else {
    std::vector<std::string> causal_context;
    for (const auto& [origin, lag] : it->second.causal_context.lags()) {
      causal_context.push_back(absl::StrCat(ToString(origin), ":", it->second.timestamp.counter - lag));
    }
    Print(
        absl::StrCat(Describe(it->first, it->second), " context {", absl::StrJoin(causal_context, " "), "}"));
  }
  return true;
}

}  // namespace lamppost::kv::testing
