//! Converts numbers to little-endian bytes and back. Each struct lists its fields once, for both
//! directions.

pub(super) trait Codec {
    fn bytes(&mut self, bytes: &mut [u8]);

    fn u64(&mut self, number: &mut u64) {
        let mut bytes = number.to_le_bytes();
        self.bytes(&mut bytes);
        *number = u64::from_le_bytes(bytes);
    }

    fn u32(&mut self, number: &mut u32) {
        let mut bytes = number.to_le_bytes();
        self.bytes(&mut bytes);
        *number = u32::from_le_bytes(bytes);
    }

    fn f64(&mut self, number: &mut f64) {
        let mut bits = number.to_bits();
        self.u64(&mut bits);
        *number = f64::from_bits(bits);
    }

    fn f32(&mut self, number: &mut f32) {
        let mut bits = number.to_bits();
        self.u32(&mut bits);
        *number = f32::from_bits(bits);
    }
}

/// Encodes: appends each value to the vector.
impl Codec for Vec<u8> {
    fn bytes(&mut self, bytes: &mut [u8]) {
        self.extend_from_slice(bytes);
    }
}

/// Decodes: reads each value from the front of the slice. Bytes beyond the end of the slice are
/// read as zeros.
impl Codec for &[u8] {
    fn bytes(&mut self, bytes: &mut [u8]) {
        let (read, rest) = self.split_at(bytes.len().min(self.len()));
        bytes.fill(0);
        bytes[..read.len()].copy_from_slice(read);
        *self = rest;
    }
}
