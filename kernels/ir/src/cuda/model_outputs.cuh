// Scores a model with several outputs, as kernels/abi/src/model/outputs.rs does.
RF_SLOW void rf_model_scores(const u32 *words, u32 count, const float *features, float *scores) {
    for (u32 at = 0; at < count; at++) scores[at] = rf_model_score(words[1] == 3 ? words + words[8 + at] : words, features);
    if (words[4] != 5) return;
    float most = scores[0], sum = 0.0f;
    for (u32 at = 0; at < count; at++) most = scores[at] > most ? scores[at] : most;
    for (u32 at = 0; at < count; at++) {
        scores[at] = rf_model_exp(scores[at] - most);
        sum = sum + scores[at];
    }
    for (u32 at = 0; at < count; at++) scores[at] = rf_canon(scores[at] / sum);
}

// Returns the code of a fault. The result is written last, because it may be the features.
template <u32 OUTPUTS> RF_FN u32 rf_scores(const TableEntry &model, const float *features, u32 &steps, float (&result)[OUTPUTS]) {
    if (model.rows == 0) return FAULT_OUT_OF_BOUNDS;
    const u32 *words = rf_rows<u32>(model);
    const u32 count = words[1] == 3 ? words[7] : 1;
    if (count > OUTPUTS) return FAULT_OUT_OF_BOUNDS;
    steps += words[3];
    if (steps > RF_MODEL_STEPS_MAX) return FAULT_OUT_OF_FUEL;
    float scores[OUTPUTS];
    rf_model_scores(words, count, features, scores);
    for (u32 at = 0; at < OUTPUTS; at++) result[at] = at < count ? scores[at] : 0.0f;
    return FAULT_NONE;
}
