// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {ERC20} from "@openzeppelin/contracts/token/ERC20/ERC20.sol";

/// @title A token that makes many real transfers in one transaction. It holds the whole supply at first.
contract ScatterToken is ERC20 {
    /// @dev Added to a holder's number. Its bits make the addresses as long as real ones.
    uint160 private constant FIRST_HOLDER = uint160(0x5ca77e45ca77e45ca77e45ca77e45ca7) << 32;

    constructor() ERC20("Scatter", "SCT") {
        _mint(address(this), 1e36);
    }

    /// @notice Emits exactly `count` events `Transfer`. Transfer `i` involves the holder `(seed + i) % holders`, so
    /// seeds that are `count` apart reach every holder in turn.
    /// @dev Of 16 transfers, on average 10 are from this contract, 3 from another holder, 1 from the holder to itself,
    /// 1 of zero, and 1 a burn. A holder sends a quarter, a half, three quarters or all of its balance, which may be zero.
    function scatter(uint256 seed, uint32 count, uint32 holders) external {
        unchecked {
            for (uint256 i = 0; i < count; i++) {
                uint256 random;
                assembly ("memory-safe") {
                    mstore(0, seed)
                    mstore(32, i)
                    random := keccak256(0, 64)
                }
                _scatterOne(random, holder((seed + i) % holders), holder((random >> 128) % holders));
            }
        }
    }

    /// @notice Returns the address of a holder, counted from zero.
    function holder(uint256 number) public pure returns (address) {
        // forge-lint: disable-next-line(unsafe-typecast)
        return address(FIRST_HOLDER | uint32(number));
    }

    function _scatterOne(uint256 random, address account, address other) private {
        unchecked {
            uint256 kind = random % 16;
            uint256 quarters = (random >> 4) % 4 + 1;
            if (kind < 10) _transfer(address(this), account, (random >> 8) % 1e18 + 1);
            else if (kind < 13) _transfer(other, account, balanceOf(other) * quarters / 4);
            else if (kind == 13) _transfer(account, account, balanceOf(account) * quarters / 4);
            else if (kind == 14) _transfer(other, account, 0);
            else _burn(account, balanceOf(account) * quarters / 4);
        }
    }
}
