// BoundedVec and BoundedString (kernels/ir/src/bounded.rs). HEAD bytes hold the length and pad it to the alignment of T.
// Unused elements are zero. An operation that returns false has changed nothing.
template <class T, u32 N, u32 HEAD> struct rf_bounded {
    rf_u8 head[HEAD];
    T at[N == 0 ? 1 : N];

    RF_FN u32 len() const {
        const u32 stored = head[0] | (u32)head[1] << 8;
        return stored < N ? stored : N;
    }
    RF_FN void set_len(u32 count) {
        head[0] = (rf_u8)count;
        head[1] = (rf_u8)(count >> 8);
    }
    RF_FN void start(u32 count) {
        for (u32 k = 2; k < HEAD; k++) head[k] = 0;
        set_len(count);
    }

    RF_FN bool insert(u64 index, const T &value) {
        const u32 count = len();
        if (index > count || count == N) return false;
        for (u32 k = count; k > (u32)index; k--) at[k] = at[k - 1];
        at[index] = value;
        set_len(count + 1);
        return true;
    }
    RF_FN bool remove(u64 index) {
        const u32 count = len();
        if (index >= count) return false;
        for (u32 k = (u32)index; k + 1 < count; k++) at[k] = at[k + 1];
        truncate(count - 1);
        return true;
    }
    RF_FN void truncate(u64 kept) {
        const u32 count = len();
        if (kept >= count) return;
        for (u32 k = (u32)kept; k < count; k++) at[k] = T{};
        set_len((u32)kept);
    }

    // The rest is for strings. S is a string of any capacity.
    template <class S> RF_FN bool append(const S &other) {
        const u32 count = len(), more = other.len();
        if (count + more > N) return false;
        for (u32 k = 0; k < more; k++) at[count + k] = other.at[k];
        set_len(count + more);
        return true;
    }
    template <class S> RF_FN bool has_at(u32 offset, const S &other) const {
        for (u32 k = 0, count = other.len(); k < count; k++)
            if (at[offset + k] != other.at[k]) return false;
        return true;
    }
    template <class S> RF_FN bool starts_with(const S &other) const { return other.len() <= len() && has_at(0, other); }
    template <class S> RF_FN bool ends_with(const S &other) const {
        return other.len() <= len() && has_at(len() - other.len(), other);
    }
    template <class S> RF_FN bool contains(const S &other) const {
        for (u32 offset = 0; offset + other.len() <= len(); offset++)
            if (has_at(offset, other)) return true;
        return false;
    }
    template <class S> RF_FN rf_i8 compare(const S &other) const {
        const u32 left = len(), right = other.len();
        for (u32 k = 0; k < left && k < right; k++)
            if (at[k] != other.at[k]) return at[k] < other.at[k] ? -1 : 1;
        return left < right ? -1 : left > right;
    }
};

// Rejects overlong forms, surrogates and values beyond U+10FFFF, as Rust does.
RF_FN bool rf_is_utf8(const rf_u8 *text, u32 len) {
    for (u32 at = 0; at < len;) {
        const u32 first = text[at++];
        if (first < 0x80) continue;
        const u32 more = first < 0xe0 ? 1 : first < 0xf0 ? 2 : 3;
        if (first < 0xc0 || first > 0xf4 || more > len - at) return false;
        u32 value = first & 0x3f >> more;
        for (u32 k = 0; k < more; k++, at++) {
            if ((text[at] & 0xc0) != 0x80) return false;
            value = value << 6 | (text[at] & 0x3f);
        }
        const u32 least = more == 1 ? 0x80 : more == 2 ? 0x800 : 0x10000;
        if (value < least || value > 0x10ffff || (value >= 0xd800 && value <= 0xdfff)) return false;
    }
    return true;
}
