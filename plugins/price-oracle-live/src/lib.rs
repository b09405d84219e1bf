//! The plugin `price-oracle` for operators that each read their own sources.
//!
//! This is a separate component, because the host collects observations whenever a component exports `observer`. The code
//! is in `price-oracle`, which also exports the other interfaces.

use price_oracle::PriceOraclePlugin;

eigenshift_guest::__export_one!(Observe, PriceOraclePlugin);
