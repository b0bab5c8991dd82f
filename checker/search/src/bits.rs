//! Sets of slots, and vectors that grow slowly.

/// Like `Vec::push`, but grows by an eighth: doubling a large vector could exceed the memory limit.
#[inline]
pub(crate) fn append<T>(items: &mut Vec<T>, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(64.max(items.len() / 8));
    }
    items.push(item);
}

/// One bit for each slot.
pub type Bits<const W: usize> = [u64; W];

#[inline]
pub(crate) fn set(bits: &mut [u64], bit: u32) {
    bits[bit as usize / 64] |= 1 << (bit % 64);
}

#[inline]
pub(crate) fn clear(bits: &mut [u64], bit: u32) {
    bits[bit as usize / 64] &= !(1 << (bit % 64));
}

#[inline]
pub fn has(bits: &[u64], bit: u32) -> bool {
    bits[bit as usize / 64] >> (bit % 64) & 1 == 1
}

#[inline]
pub(crate) fn union<const W: usize>(one: &Bits<W>, other: &Bits<W>) -> Bits<W> {
    std::array::from_fn(|word| one[word] | other[word])
}

#[inline]
pub(crate) fn intersection<const W: usize>(one: &Bits<W>, other: &Bits<W>) -> Bits<W> {
    std::array::from_fn(|word| one[word] & other[word])
}

#[inline]
pub(crate) fn difference<const W: usize>(one: &Bits<W>, other: &Bits<W>) -> Bits<W> {
    std::array::from_fn(|word| one[word] & !other[word])
}
