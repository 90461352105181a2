// Scores a model: the same operations, in the same order, as kernels/abi/src/model.rs, which describes the words. The host has checked them.
struct alignas(8) rf_node {
    u32 threshold, link;
};
struct alignas(16) rf_quad {
    float at[4];
};

RF_FN float rf_model_exp(float x) {
    x = x < -87.0f ? -87.0f : x > 88.0f ? 88.0f : x;
    const float rounded = x * 1.44269504088896340736f + 12582912.0f, power = rounded - 12582912.0f;
    const float rest = x - power * (355.0f / 512.0f) + power * 2.1219444e-4f;
    float series = (1.0f / 5040.0f) * rest + 1.0f / 720.0f;
    series = series * rest + 1.0f / 120.0f;
    series = series * rest + 1.0f / 24.0f;
    series = series * rest + 1.0f / 6.0f;
    series = series * rest + 0.5f;
    series = series * rest + 1.0f;
    series = series * rest + 1.0f;
    return series * rf_f32((rf_bits(rounded) + 127) << 23);
}

RF_FN float rf_activate(u32 activation, float x) {
    switch (activation) {
    case 1: return 1.0f / (1.0f + rf_model_exp(-x));
    case 2: return rf_model_exp(x);
    case 3: return x < 0.0f ? 0.0f : x;
    case 4: return 1.0f - 2.0f / (rf_model_exp(2.0f * x) + 1.0f);
    default: return x;
    }
}

RF_FN u32 rf_threshold_step(rf_node node, const float *features) {
    const float value = rf_f32(rf_bits(features[node.link >> 20 & 1023]) ^ (node.link & 0x80000000u));
    return (node.link & 0xfffffu) + (value >= rf_f32(node.threshold));
}

RF_FN u32 rf_tree_step(rf_node node, const u32 *sets, const float *features) {
    if (!(node.link & 0x40000000u)) return rf_threshold_step(node, features);
    const float value = features[node.link >> 20 & 1023];
    bool is_in_set = value != value && node.link >> 31;
    if (value >= 0.0f && value < 16777216.0f) {
        const u32 category = (u32)value, *set = sets + node.threshold;
        is_in_set = category / 32 < set[0] && (set[1 + category / 32] >> category % 32 & 1);
    }
    return (node.link & 0xfffffu) + is_in_set;
}

// The eight trees of a group advance together, so that their loads overlap.
RF_FN float rf_forest(const u32 *body, u32 count, float sum, const float *features) {
    const u32 *groups = body + 2;
    const rf_node *nodes = reinterpret_cast<const rf_node *>(groups + (count + 1) / 2 * 2);
    const u32 *values = reinterpret_cast<const u32 *>(nodes + body[0]), *sets = values + body[0];
    for (u32 index = 0; index < count; index++) {
        const u32 group = groups[index];
        u32 at[8];
        RF_UNROLL for (u32 tree = 0; tree < 8; tree++) at[tree] = index * 8 + tree;
        if (group >> 31) {
            for (u32 steps = group & 0x7fffffffu; steps > 0; steps--) {
                RF_UNROLL for (u32 tree = 0; tree < 8; tree++) at[tree] = rf_tree_step(nodes[at[tree]], sets, features);
            }
        } else {
            for (u32 steps = group; steps > 0; steps--) {
                RF_UNROLL for (u32 tree = 0; tree < 8; tree++) at[tree] = rf_threshold_step(nodes[at[tree]], features);
            }
        }
        RF_UNROLL for (u32 tree = 0; tree < 8; tree++) sum = sum + rf_f32(values[at[tree]]);
    }
    return sum;
}

// A block's sixteen sums stay in registers, and all lanes read the same weights.
RF_FN float rf_network(const u32 *words, u32 count, const float *inputs) {
    float buffers[2][256];
    for (u32 layer = 0; layer < count; layer++) {
        const u32 input_count = words[0], output_count = words[1], activation = words[2];
        const rf_quad *row = reinterpret_cast<const rf_quad *>(words + 4);
        float *outputs = buffers[layer & 1];
        for (u32 first = 0; first < output_count; first += 16) {
            rf_quad sums[4] = {row[0], row[1], row[2], row[3]};
            row += 4;
            for (u32 index = 0; index < input_count; index++, row += 4) {
                const float input = inputs[index];
                const rf_quad weights[4] = {row[0], row[1], row[2], row[3]};
                RF_UNROLL for (u32 at = 0; at < 16; at++) sums[at / 4].at[at % 4] += weights[at / 4].at[at % 4] * input;
            }
            RF_UNROLL for (u32 at = 0; at < 16; at++) outputs[first + at] = sums[at / 4].at[at % 4];
        }
        for (u32 at = 0; at < output_count; at++) outputs[at] = rf_activate(activation, outputs[at]);
        words = reinterpret_cast<const u32 *>(row);
        inputs = outputs;
    }
    return inputs[0];
}

// Not inlined: a handler may score in several places, and the loops get registers of their own.
RF_SLOW float rf_model_score(const u32 *words, const float *features) {
    const float base = rf_f32(words[5]);
    const float margin =
        words[1] == 1 ? rf_forest(words + 8, words[7], base, features) : base + rf_network(words + 8, words[7], features);
    return rf_canon(rf_activate(words[4], rf_f32(words[6]) * margin));
}

// Returns the code of a fault. `steps` counts those of one invocation.
RF_FN u32 rf_score(const TableEntry &model, const float *features, u32 &steps, float &score) {
    if (model.rows == 0 || rf_rows<u32>(model)[1] == 3) return FAULT_OUT_OF_BOUNDS;
    steps += rf_rows<u32>(model)[3];
    if (steps > RF_MODEL_STEPS_MAX) return FAULT_OUT_OF_FUEL;
    score = rf_model_score(rf_rows<u32>(model), features);
    return FAULT_NONE;
}
