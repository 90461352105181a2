// Fault injection, as part of library.cpp. The rules are the lines of the file in RINGFLEET_EMULATED_FAULTS: docs/internals/testing.md.
//
// All state is in files beside that one, so a rule that fires once does so across processes and their restarts.
#pragma once
#include <algorithm>
#include <optional>
#include <sstream>

namespace faults {

// The names that `if=` finds true.
typedef std::set<Text> Facts;

const char *file() { return std::getenv("RINGFLEET_EMULATED_FAULTS"); }

long now_ms() {
    return std::chrono::duration_cast<std::chrono::milliseconds>(std::chrono::steady_clock::now().time_since_epoch()).count();
}

std::vector<Text> split(const Text &text, char separator) {
    std::vector<Text> parts;
    std::istringstream stream(text);
    for (Text part; std::getline(stream, part, separator);)
        if (!part.empty()) parts.push_back(part);
    return parts;
}

bool lists(const Text &words, const Text &word) { return (" " + words + " ").find(" " + word + " ") != Text::npos; }

struct Rule {
    Text line, name;
    std::map<Text, Text> options;

    explicit Rule(const Text &from) : line(from) {
        struct Syntax {
            const char *name, *required, *optional;
        };
        static constexpr Syntax RULES[] = {
            {"launch-fails", "", ""},       {"kernel-fault", "", "after"},   {"hang-worker", "", "block after ms"},
            {"slow-handler", "ms", "kind"}, {"wrong-result", "", "kind of"}, {"block-call", "call", "ms"},
            {"fail-call", "call", "code"},  {"compiler-hangs", "", "ms"},    {"compiler-crashes", "", ""},
            {"compiler-fails", "", ""},     {"free-memory", "mib", ""},      {"stack", "bytes", ""},
            {"linker-fails", "", ""},
        };
        const std::vector<Text> words = split(line, ' ');
        name = words[0];
        const Syntax *syntax = std::find_if(std::begin(RULES), std::end(RULES), [&](const Syntax &it) { return name == it.name; });
        if (syntax == std::end(RULES)) reject("unknown fault");
        for (size_t at = 1; at < words.size(); at++) {
            const Text word = words[at] == "once" ? "times=1" : words[at], key = word.substr(0, word.find('='));
            if (key == word || !lists(Text("times skip if gpu ") + syntax->required + " " + syntax->optional, key))
                reject("unknown option " + word);
            options[key] = word.substr(key.size() + 1);
        }
        if (*syntax->required != 0 && options.count(syntax->required) == 0) reject(Text("it needs ") + syntax->required + "=");
        if (!lists("replies sends", text("of", "replies"))) reject("of= takes replies or sends");
    }

    [[noreturn]] void reject(const Text &why) const { fail("bad fault rule `" + line + "`: " + why); }

    Text text(const Text &key, const Text &otherwise = "") const {
        const auto found = options.find(key);
        return found == options.end() ? otherwise : found->second;
    }

    long number(const Text &key, long otherwise) const {
        if (options.count(key) == 0) return otherwise;
        const Text digits = text(key);
        if (digits.empty() || digits.size() > 15 || digits.find_first_not_of("0123456789") != Text::npos) reject(key + "= takes a number");
        return std::stol(digits);
    }

    // Whether the option is absent or has this value.
    bool allows(const Text &key, long value) const { return number(key, value) == value; }

    bool applies(const Facts &facts, int gpu) const {
        bool all = allows("gpu", gpu);
        for (const Text &condition : split(text("if"), ',')) {
            const bool negated = condition[0] == '!';
            const Text fact = condition.substr(negated);
            if (!lists("hot timing prebuilt clusters stealing optional fast optimised linked wide tables running", fact))
                reject("unknown condition " + fact);
            bool holds = facts.count(fact) != 0;
            if (fact == "optional")
                for (const char *path : {"hot", "timing", "prebuilt", "clusters", "stealing"}) holds |= facts.count(path) != 0;
            all &= holds != negated;
        }
        return all;
    }

    // Counts one occasion, and returns whether the fault happens at it.
    bool is_due() const {
        const long skip = number("skip", 0), times = number("times", -1);
        if (skip != 0 || times >= 0) {
            const Text path = file() + Text(".occasions");
            const FileLock lock(path);
            const std::vector<Text> lines = split(read(path), '\n');
            const long before = std::count(lines.begin(), lines.end(), line);
            if (before < skip + std::max(times, 0l)) append(path, line);
            if (before < skip || (times >= 0 && before >= skip + times)) return false;
        }
        return true;
    }

    void record() const { append(file() + Text(".fired"), line); }

    bool fires() const {
        const bool due = is_due();
        if (due) record();
        return due;
    }

    bool is_in_file() const { return ("\n" + read(file()) + "\n").find("\n" + line + "\n") != Text::npos; }

    // Blocks for `ms=`, or until the rule is removed.
    void block() const {
        const long began = now_ms(), ms = number("ms", -1);
        while (is_in_file() && (ms < 0 || now_ms() - began < ms)) usleep(5000);
    }
};

// The rules of this name that apply now.
std::vector<Rule> rules(const Text &name, const Facts &facts, int gpu) {
    std::vector<Rule> found;
    if (file() == nullptr) return found;
    for (const Text &line : split(read(file()), '\n')) {
        if (line.find_first_not_of(' ') == Text::npos) continue;
        const Rule rule(line);
        if (rule.applies(facts, gpu) && rule.name == name) found.push_back(rule);
    }
    return found;
}

// The first of them that fires.
std::optional<Rule> fire(const Text &name, const Facts &facts, int gpu) {
    for (const Rule &rule : rules(name, facts, gpu))
        if (rule.fires()) return rule;
    return std::nullopt;
}

// The facts that the options of a compilation decide.
Facts facts_of(const std::set<Text> &options) {
    const auto has = [&](const Text &prefix) {
        return std::any_of(options.begin(), options.end(), [&](const Text &option) { return option.rfind(prefix, 0) == 0; });
    };
    Facts facts = {has("-DRF_LINKED=1") ? "linked" : has("-Ofc=max") ? "fast" : "optimised"};
    if (!has("-DRF_HOT=0")) facts.insert("hot");
    if (!has("-DRF_TIMING=0")) facts.insert("timing");
    if (has("-DRF_PEERS_CAP=")) facts.insert("prebuilt");
    if (has("-DRF_CLUSTER=")) facts.insert("clusters");
    if (has("-DRF_WIDE=1")) facts.insert("wide");
    if (has("-DRF_TABLES=1")) facts.insert("tables");
    return facts;
}

// The faults of one launch of the persistent kernel.
struct Injector : emulator::Launch {
    const Facts facts;
    const int gpu;
    const unsigned router;
    const long began_ms = now_ms();
    // The rules whose occasion this launch has been, and when each fired.
    std::map<Text, std::optional<long>> fired_ms;

    Injector(const Facts &facts, int gpu, unsigned router) : facts(facts), gpu(gpu), router(router) {
        handler_delay_ms = [](Launch *launch, unsigned kind) -> long {
            for (const Rule &rule : static_cast<Injector *>(launch)->named("slow-handler"))
                if (rule.allows("kind", kind) && rule.fires()) return rule.number("ms", 0);
            return 0;
        };
        corrupts = [](Launch *launch, unsigned kind, bool is_reply) {
            for (const Rule &rule : static_cast<Injector *>(launch)->named("wrong-result"))
                if (rule.allows("kind", kind) && (is_reply || rule.text("of") == "sends") && rule.fires()) return true;
            return false;
        };
    }

    std::vector<Rule> named(const Text &name) const { return rules(name, facts, gpu); }

    // Follows the file. Called before the first block starts, and then every few milliseconds.
    void update() {
        std::map<Text, std::optional<long>> before = std::move(fired_ms);
        fired_ms.clear();
        std::vector<Rule> begun;
        const auto is_active = [&](const Rule &rule) {
            if (now_ms() - began_ms < rule.number("after", 0)) return false;
            if (before.count(rule.line) == 0 && rule.is_due()) {
                before[rule.line] = now_ms();
                begun.push_back(rule);
            }
            const std::optional<long> since = fired_ms[rule.line] = before[rule.line];
            return since && (rule.options.count("ms") == 0 || now_ms() - *since < rule.number("ms", 0));
        };
        std::set<long> hung;
        for (const Rule &rule : named("hang-worker")) {
            const long block = rule.text("block") == "router" ? router : rule.number("block", 0);
            if (block > router || block >= emulator::HUNG_BLOCKS_MAX) rule.reject("there is no such block");
            if (is_active(rule)) hung.insert(block);
        }
        for (unsigned block = 0; block < emulator::HUNG_BLOCKS_MAX; block++) is_hung[block] = hung.count(block) != 0;
        for (const Rule &rule : named("kernel-fault"))
            if (is_active(rule)) is_killed = true;
        slows_handlers = !named("slow-handler").empty();
        corrupts_messages = !named("wrong-result").empty();
        // Last, so that a test which sees the record can rely on the effect.
        for (const Rule &rule : begun) rule.record();
    }
};

} // namespace faults
