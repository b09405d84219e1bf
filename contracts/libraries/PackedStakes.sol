// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @title Stakes in 32 bits each, eight to a word
/// @dev A stake is a floating-point number: 8 bits of exponent above 24 of mantissa. Encoding rounds down, by less than
/// one part in eight million, and keeps the order of stakes.
library PackedStakes {
    uint256 internal constant PER_WORD = 8;
    /// @dev 309 million tokens of 18 decimals. Any more counts as this, so that 256 stakes add up within 96 bits.
    uint256 internal constant MAX_STAKE = (1 << 88) - 1;
    uint256 private constant MANTISSA_BITS = 24;

    function encode(uint256 stake) internal pure returns (uint32) {
        if (stake > MAX_STAKE) stake = MAX_STAKE;
        uint256 exponent = 0;
        unchecked {
            for (uint256 step = 64; step != 0; step >>= 1) {
                if (stake >> (exponent + step + MANTISSA_BITS - 1) != 0) exponent += step;
            }
        }
        // The exponent is at most 64.
        // forge-lint: disable-next-line(unsafe-typecast)
        return uint32(exponent << MANTISSA_BITS | stake >> exponent);
    }

    function decode(uint32 encoded) internal pure returns (uint96) {
        return uint96(encoded & 0xffffff) << (encoded >> MANTISSA_BITS);
    }

    function inWord(uint256 word, uint256 position) internal pure returns (uint32) {
        // forge-lint: disable-next-line(unsafe-typecast)
        return uint32(word >> ((position & 7) << 5));
    }

    /// @dev Zero beyond the end.
    function get(uint256[] memory words, uint256 position) internal pure returns (uint32) {
        uint256 index = position >> 3;
        return index < words.length ? inWord(words[index], position) : 0;
    }

    /// @dev The position must be empty.
    function set(uint256[] memory words, uint256 position, uint32 encoded) internal pure {
        words[position >> 3] |= uint256(encoded) << ((position & 7) << 5);
    }

    /// @dev `shorter` counts as zero beyond its end.
    function equals(uint256[] memory words, uint256[] memory shorter) internal pure returns (bool) {
        for (uint256 i = 0; i < words.length; i++) {
            if (words[i] != (i < shorter.length ? shorter[i] : 0)) return false;
        }
        return true;
    }
}
