//! The parts of the contracts in `examples/price-oracle/contracts` that the plugin uses.

use eigenshift_guest::sol;

sol! {
    /// A price source of a feed: a contract with the interface `AggregatorV3Interface`.
    #[derive(Debug, PartialEq)]
    struct Source { bytes32 name; address aggregator; }

    /// The request of a task. The contract stores its hash.
    #[derive(Debug, PartialEq)]
    struct Task { uint32 index; bytes32 feed; uint32 createdBlock; bytes quorumNumbers; uint8 thresholdPercentage; }

    /// The response of an operator: the price of one source, with 8 decimals, or 0 if the source has none.
    #[derive(Debug, PartialEq)]
    struct Response { uint32 taskIndex; bytes32 source; int256 price; uint80 roundId; uint64 updatedAt; }

    #[derive(Debug, PartialEq)]
    struct Answer { Response response; bytes proof; }

    interface PriceOracle {
        #[derive(Debug, PartialEq)]
        event TaskCreated(uint32 indexed index, Task task);

        function createTask(bytes32 feed) external returns (uint32 index);
        function feedSources(bytes32 feed) external view returns (Source[] memory sources, uint32 minSources);
        function respondToTask(Task calldata task, Answer[] calldata submitted) external;
        function createdAt(uint32 index) external view returns (uint64);
        function isAnswered(uint32 index) external view returns (bool);
    }

    interface AggregatorV3Interface {
        function latestRoundData() external view returns (
            uint80 roundId, int256 answer, uint256 startedAt, uint256 updatedAt, uint80 answeredInRound
        );
    }
}
