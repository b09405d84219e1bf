// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @title Arithmetic on BN254 (alt_bn128) with the precompiles of EIP-196, EIP-197 and EIP-198
/// @notice G1: y^2 = x^3 + 3 over Fp, prime order R, cofactor 1. The point at infinity is (0, 0).
/// @dev The numbers in `staticcall` are the gas limit and the precompile: 0x05 computes powers modulo a number, 0x06
/// adds points, 0x07 multiplies a point, 0x08 computes pairings.
///
/// Every failed call of a precompile reverts. So a caller cannot confuse "out of gas" or "not a point" with "invalid
/// signature", and `eth_estimateGas` sees the failure and tries more gas. Each call has a gas limit, because a
/// precompile uses all of its gas when the input is invalid. The limits are several times the cost of the operation on
/// every fork from Istanbul to Osaka. Only the pairing's limit is close to its cost, which is 113,000 by EIP-1108.
library BN254 {
    /// @notice A point of G1 in affine coordinates.
    struct G1Point {
        uint256 X;
        uint256 Y;
    }

    /// @notice A point of G2. Its coordinates are in Fp2, with the imaginary part first, as in EIP-197.
    struct G2Point {
        uint256[2] X;
        uint256[2] Y;
    }

    /// @notice An addition or multiplication failed: a coordinate is not below P, or the point is not on the curve.
    error PointOperationFailed();
    /// @notice The pairing failed: there was too little gas, or a point is not in its group.
    error PairingFailed();
    /// @notice Modular exponentiation failed: there was too little gas.
    error ModExpFailed();

    /// @dev The base field's modulus; P mod 4 = 3.
    uint256 internal constant P = 21888242871839275222246405745257275088696311157297823662689037894645226208583;
    /// @dev The order of G1 and G2.
    uint256 internal constant R = 21888242871839275222246405745257275088548364400416034343698204186575808495617;
    /// @dev A square raised to this power is one of its roots, because P mod 4 = 3.
    uint256 private constant ROOT_EXPONENT = (P + 1) / 4;

    uint256 private constant ADD_GAS = 2_000;
    uint256 private constant MUL_GAS = 20_000;
    uint256 private constant MODEXP_GAS = 20_000;
    uint256 private constant PAIRING_GAS = 120_000;

    /// @dev The generator of G1.
    function generatorG1() internal pure returns (G1Point memory) {
        return G1Point(1, 2);
    }

    /// @dev The negative of the generator of G2 in EIP-197: the same X, and Y subtracted from P.
    function negGeneratorG2() internal pure returns (G2Point memory) {
        return G2Point(
            [
                uint256(11559732032986387107991004021392285783925812861821192530917403151452391805634),
                uint256(10857046999023057135944570762232829481370756359578518086990519993285655852781)
            ],
            [
                P - uint256(4082367875863433681332203403145435568316851327593401208105741076214120093531),
                P - uint256(8495653923123431417604973247489272438418190587263600148770280649306958101930)
            ]
        );
    }

    function isZero(G1Point memory a) internal pure returns (bool) {
        return a.X == 0 && a.Y == 0;
    }

    /// @dev Returns true for canonical points of G1, including the point at infinity.
    function isOnCurve(G1Point memory a) internal pure returns (bool) {
        if (isZero(a)) return true;
        if (a.X >= P || a.Y >= P) return false;
        return mulmod(a.Y, a.Y, P) == _curve(a.X);
    }

    function plus(G1Point memory a, G1Point memory b) internal view returns (G1Point memory sum) {
        uint256[4] memory input = [a.X, a.Y, b.X, b.Y];
        bool ok;
        assembly ("memory-safe") {
            ok := staticcall(ADD_GAS, 0x06, input, 0x80, sum, 0x40)
        }
        if (!ok) revert PointOperationFailed();
    }

    /// @dev `a` must be canonical.
    function negate(G1Point memory a) internal pure returns (G1Point memory) {
        return a.Y == 0 ? a : G1Point(a.X, P - a.Y);
    }

    function scalar_mul(G1Point memory a, uint256 scalar) internal view returns (G1Point memory product) {
        uint256[3] memory input = [a.X, a.Y, scalar];
        bool ok;
        assembly ("memory-safe") {
            ok := staticcall(MUL_GAS, 0x07, input, 0x60, product, 0x40)
        }
        if (!ok) revert PointOperationFailed();
    }

    /// @dev EigenLayer's try-and-increment: starts with x = `digest mod P` and increments x until there is a point on
    /// the curve. Its y is beta^((P+1)/4) and not normalised. Half of all x have a point, so this needs two attempts on
    /// average.
    function hashToG1(bytes32 digest) internal view returns (G1Point memory) {
        uint256 x = uint256(digest) % P;
        uint256 beta = _curve(x);
        uint256 y = _power(beta, ROOT_EXPONENT);
        while (mulmod(y, y, P) != beta) {
            x = addmod(x, 1, P);
            beta = _curve(x);
            y = _power(beta, ROOT_EXPONENT);
        }
        return G1Point(x, y);
    }

    /// @dev Returns whether e(a1, a2) * e(b1, b2) = 1. The precompile checks that G2 points are in the subgroup of
    /// order R.
    function pairing(G1Point memory a1, G2Point memory a2, G1Point memory b1, G2Point memory b2)
        internal
        view
        returns (bool)
    {
        uint256[12] memory input = [
            a1.X, a1.Y, a2.X[0], a2.X[1], a2.Y[0], a2.Y[1],
            b1.X, b1.Y, b2.X[0], b2.X[1], b2.Y[0], b2.Y[1]
        ];
        uint256[1] memory result;
        bool ok;
        assembly ("memory-safe") {
            ok := staticcall(PAIRING_GAS, 0x08, input, 0x180, result, 0x20)
        }
        if (!ok) revert PairingFailed();
        return result[0] == 1;
    }

    /// @dev Returns whether `sigma` is a signature of `message`. `keyG1` and `keyG2` must be the same key in G1 and in
    /// G2.
    ///
    /// Let s and s' be the logarithms of `keyG1` and `keyG2`. The function checks two equations, sigma = s' * message
    /// and s = s', with one product of pairings. The second equation has the weight gamma:
    ///
    /// e(sigma + gamma * keyG1, -g2) * e(message + gamma * g1, keyG2) = 1
    ///
    /// If one of the two equations is false, the product is 1 for only one of R values of gamma. So `gamma` must be a
    /// hash of all four points, or of values that determine them.
    function verify(
        G1Point memory message,
        G1Point memory sigma,
        G1Point memory keyG1,
        G2Point memory keyG2,
        uint256 gamma
    ) internal view returns (bool) {
        return pairing(
            plus(sigma, scalar_mul(keyG1, gamma)),
            negGeneratorG2(),
            plus(message, scalar_mul(generatorG1(), gamma)),
            keyG2
        );
    }

    /// @dev x^3 + 3, the right side of the curve's equation.
    function _curve(uint256 x) private pure returns (uint256) {
        return addmod(mulmod(mulmod(x, x, P), x, P), 3, P);
    }

    function _power(uint256 base, uint256 exponent) private view returns (uint256) {
        uint256[6] memory input = [uint256(32), 32, 32, base, exponent, P];
        uint256[1] memory result;
        bool ok;
        assembly ("memory-safe") {
            ok := staticcall(MODEXP_GAS, 0x05, input, 0xc0, result, 0x20)
        }
        if (!ok) revert ModExpFailed();
        return result[0];
    }
}
