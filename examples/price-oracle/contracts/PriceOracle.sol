// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Batches} from "../../../contracts/avs/Batches.sol";
import {ICertificateChecker} from "../../../contracts/interfaces/ICertificateChecker.sol";
import {NotesTables} from "../../../contracts/avs/NotesTables.sol";
import {Owned} from "../../../contracts/access/Owned.sol";
import {Quorums} from "../../../contracts/libraries/Quorums.sol";
import {Submitters} from "../../../contracts/access/Submitters.sol";

/// @title Service manager of the price oracle AVS
/// @notice Stores tasks, which ask for the price of a feed, and their answers. Operators sign one response for each
/// source of the feed, with the price 0 if the source has none. The contract stores the median of the other prices.
/// Anyone may submit an answer, because the contract checks the operators' signatures. An answer must cover every
/// source: a submitter that could leave one out would choose the median. Each task is answered once.
/// @dev The registry checks the signatures: this project's `OperatorRegistry`, or EigenLayer's middleware behind a
/// `MiddlewareChecker`. Its errors reach the caller unchanged.
contract PriceOracle is Batches, NotesTables, Owned, Submitters {
    /// @notice A source of a feed. `aggregator` is a contract with `AggregatorV3Interface`, which the operators read.
    struct Source {
        bytes32 name;
        address aggregator;
    }

    /// @notice A task. `createTask` emits it, and `respondToTask` needs the same values.
    struct Task {
        uint32 index;
        bytes32 feed;
        uint32 createdBlock;
        bytes quorumNumbers;
        uint8 thresholdPercentage;
    }

    /// @notice The price of one source, which operators sign. `price` has the aggregator's decimals, `updatedAt` is in
    /// unix seconds. The price 0 certifies that the source has no usable price.
    struct Response {
        uint32 taskIndex;
        bytes32 source;
        int256 price;
        uint80 roundId;
        uint64 updatedAt;
    }

    /// @notice A response, and the proof that enough operators signed it, in the registry's encoding.
    struct Answer {
        Response response;
        bytes proof;
    }

    struct Feed {
        uint32 minSources;
        uint64 maxAge;
        /// Index of the newest answered task, plus 1. It is 0 when no task has been answered.
        uint64 latestTaskPlusOne;
        /// The length of `sources`, in the slot that an answer reads anyway.
        uint8 sourceCount;
        Source[] sources;
        mapping(bytes32 name => bool) hasSource;
    }

    /// @dev One storage slot, which is most of an answer's cost in a batch.
    struct Record {
        /// Zero if the price is in `_largePrices`. With 8 decimals, prices up to 2.8 million fit.
        uint48 price;
        uint40 answeredAt;
        uint8 sources;
        address submitter;
    }

    /// @notice A feed was added.
    event FeedAdded(bytes32 indexed feed, uint32 minSources, uint64 maxAge, bytes32[] names, address[] aggregators);
    /// @notice A task was created. It can be answered for `responseWindowBlocks` blocks after `task.createdBlock`.
    event TaskCreated(uint32 indexed index, Task task);
    /// @notice A task was answered with the median of `sources` sources.
    event TaskAnswered(uint32 indexed index, bytes32 indexed feed, int256 price, uint32 sources);

    /// @notice The registry must not be the zero address.
    error ZeroRegistry();
    /// @notice The threshold must be a percentage from 1 to 100.
    error InvalidThreshold(uint8 thresholdPercentage);
    /// @notice The response window must have at least one block, because a task cannot be answered in the block that
    /// creates it.
    error InvalidWindow();
    /// @notice The feed exists already.
    error FeedExists(bytes32 feed);
    /// @notice There must be one aggregator for each name.
    error LengthMismatch(uint256 names, uint256 aggregators);
    /// @notice A feed must have 1 to `MAX_SOURCES` sources, and `minSources` must be from 1 to their number.
    error InvalidSources(uint32 minSources, uint256 sources);
    /// @notice A maximum age of zero would make every price stale.
    error InvalidMaxAge();
    /// @notice A source must have a name and an aggregator, and no other source of the feed may have the same name.
    error InvalidSource(bytes32 name, address aggregator);
    /// @notice There is no such feed.
    error UnknownFeed(bytes32 feed);
    /// @notice Only the owner, registered operators and accounts that they have named may create tasks.
    error NotTaskCreator(address caller);
    /// @notice There is no such task.
    error UnknownTask(uint32 index);
    /// @notice The given task differs from the one that was created with this index.
    error TaskMismatch(uint32 index);
    /// @notice The task already has an answer.
    error AlreadyAnswered(uint32 index);
    /// @notice The task could only be answered until `lastBlock`.
    error ResponseWindowClosed(uint32 index, uint256 lastBlock);
    /// @notice An answer needs one response for each source of the feed.
    error IncompleteAnswer(uint256 responses, uint256 sources);
    /// @notice The feed needs the prices of more sources.
    error TooFewSources(uint256 sources, uint32 minSources);
    /// @notice Answers must be sorted by source name, without duplicates.
    error AnswersNotAscending();
    /// @notice The response belongs to another task.
    error WrongTaskIndex(uint32 expected, uint32 given);
    /// @notice The feed does not have this source.
    error UnknownSource(bytes32 source);
    /// @notice A price must not be negative.
    error InvalidPrice(bytes32 source, int256 price);
    /// @notice The operators that signed this response do not have enough of the quorum's stake.
    error ThresholdNotMet(bytes32 source, uint8 quorum, uint96 signedStake, uint96 totalStake);
    /// @notice No task of this feed has been answered yet.
    error NoPrice(bytes32 feed);
    /// @notice The latest price is older than the feed allows.
    error StalePrice(uint64 createdAt, uint64 maxAge);

    /// @notice The most sources that a feed may have. One transaction must have enough gas for a pairing per source.
    uint256 public constant MAX_SOURCES = 16;

    /// @notice Knows the operators and checks their signatures.
    ICertificateChecker public immutable registry;
    /// @notice The part of each quorum's stake that must sign a response, in percent.
    uint8 public immutable thresholdPercentage;
    /// @notice A task can be answered for this many blocks after the block that creates it.
    uint32 public immutable responseWindowBlocks;
    /// @notice Numbers of the quorums that sign, one byte each, in strictly ascending order.
    bytes public quorumNumbers;
    /// @notice The number of tasks, which is also the index of the next one.
    uint32 public taskCount;
    /// @notice keccak256(abi.encode(task)) of each task, or zero when the task does not exist.
    mapping(uint32 index => bytes32) public taskHashes;
    /// @notice The block time of each task, in unix seconds. A price's age counts from here, however late it arrives.
    mapping(uint32 index => uint64) public createdAt;

    mapping(bytes32 feed => Feed) private _feeds;
    mapping(uint32 index => Record) private _records;
    mapping(uint32 index => int256) private _largePrices;

    /// @param registry_ the operators' registry
    /// @param quorumNumbers_ the quorums that sign, in strictly ascending order
    /// @param thresholdPercentage_ the part of each quorum's stake that must sign, from 1 to 100. With 50 or less, two
    /// different responses could both reach it.
    /// @param responseWindowBlocks_ for how many blocks a task can be answered
    constructor(
        ICertificateChecker registry_,
        bytes memory quorumNumbers_,
        uint8 thresholdPercentage_,
        uint32 responseWindowBlocks_
    ) NotesTables(registry_) {
        if (address(registry_) == address(0)) revert ZeroRegistry();
        Quorums.check(quorumNumbers_);
        if (thresholdPercentage_ == 0 || thresholdPercentage_ > 100) revert InvalidThreshold(thresholdPercentage_);
        if (responseWindowBlocks_ == 0) revert InvalidWindow();
        registry = registry_;
        quorumNumbers = quorumNumbers_;
        thresholdPercentage = thresholdPercentage_;
        responseWindowBlocks = responseWindowBlocks_;
    }

    /// @notice Adds a feed. It cannot be changed afterwards.
    /// @param feed the feed's name, such as "EUR/USD", padded with zeros on the right
    /// @param minSources an answer needs the signed prices of this many sources
    /// @param maxAge this many seconds after its task, a price is too old for `fetchLatestAggregatedPrice`
    /// @param names names of the sources, without duplicates
    /// @param aggregators the contract of each source
    function addFeed(
        bytes32 feed,
        uint32 minSources,
        uint64 maxAge,
        bytes32[] calldata names,
        address[] calldata aggregators
    ) external onlyOwner {
        Feed storage entry = _feeds[feed];
        if (entry.minSources != 0) revert FeedExists(feed);
        if (names.length != aggregators.length) revert LengthMismatch(names.length, aggregators.length);
        if (minSources == 0 || minSources > names.length || names.length > MAX_SOURCES) {
            revert InvalidSources(minSources, names.length);
        }
        if (maxAge == 0) revert InvalidMaxAge();
        entry.minSources = minSources;
        entry.maxAge = maxAge;
        entry.sourceCount = uint8(names.length);
        for (uint256 i = 0; i < names.length; i++) {
            if (names[i] == 0 || aggregators[i] == address(0) || entry.hasSource[names[i]]) {
                revert InvalidSource(names[i], aggregators[i]);
            }
            entry.hasSource[names[i]] = true;
            entry.sources.push(Source(names[i], aggregators[i]));
        }
        emit FeedAdded(feed, minSources, maxAge, names, aggregators);
    }

    /// @notice Creates a task for the price of `feed`. Only the owner, registered operators and accounts that they have
    /// named may call it.
    /// @param feed the feed's name
    /// @return index the task's index, starting from 0
    function createTask(bytes32 feed) external returns (uint32 index) {
        if (msg.sender != owner && !_maySubmit(msg.sender)) revert NotTaskCreator(msg.sender);
        _feed(feed);
        _noteTable();
        index = taskCount++;
        createdAt[index] = uint64(block.timestamp);
        Task memory task = Task(index, feed, uint32(block.number), quorumNumbers, thresholdPercentage);
        taskHashes[index] = keccak256(abi.encode(task));
        emit TaskCreated(index, task);
    }

    /// @notice Answers a task. Anyone may call it. The contract uses the stakes and keys at the end of the block that
    /// created the task.
    /// @param task the task from the event `TaskCreated`
    /// @param submitted one answer per source, sorted by the source's name
    function respondToTask(Task calldata task, Answer[] calldata submitted) external {
        bytes32 expected = taskHashes[task.index];
        if (expected == 0) revert UnknownTask(task.index);
        if (expected != keccak256(abi.encode(task))) revert TaskMismatch(task.index);
        if (_records[task.index].answeredAt != 0) revert AlreadyAnswered(task.index);
        uint256 lastBlock = uint256(task.createdBlock) + responseWindowBlocks;
        if (block.number > lastBlock) revert ResponseWindowClosed(task.index, lastBlock);
        Feed storage feed = _feeds[task.feed];
        if (submitted.length != feed.sourceCount) revert IncompleteAnswer(submitted.length, feed.sourceCount);

        int256[] memory prices = new int256[](submitted.length);
        uint32 sources = 0;
        bytes32 previous = 0;
        for (uint256 i = 0; i < submitted.length; i++) {
            Response calldata response = submitted[i].response;
            if (response.source <= previous) revert AnswersNotAscending();
            previous = response.source;
            if (response.taskIndex != task.index) revert WrongTaskIndex(task.index, response.taskIndex);
            if (!feed.hasSource[response.source]) revert UnknownSource(response.source);
            if (response.price < 0) revert InvalidPrice(response.source, response.price);
            _checkStake(task, submitted[i]);
            if (response.price != 0) prices[sources++] = response.price;
        }
        if (sources < feed.minSources) revert TooFewSources(sources, feed.minSources);

        int256 price = _lowerMedian(prices, sources);
        _storeAnswer(task.index, price, sources);
        // Tasks may be answered in any order. The price of an older task must not replace that of a newer one.
        if (task.index >= feed.latestTaskPlusOne) feed.latestTaskPlusOne = uint64(task.index) + 1;
        emit TaskAnswered(task.index, task.feed, price, sources);
    }

    /// @notice Returns the sources of a feed, and how many of them an answer needs.
    /// @param feed the feed's name
    function feedSources(bytes32 feed) external view returns (Source[] memory sources, uint32 minSources) {
        Feed storage entry = _feed(feed);
        return (entry.sources, entry.minSources);
    }

    /// @notice Returns whether the task has been answered.
    /// @param index the task's index
    function isAnswered(uint32 index) external view returns (bool) {
        return _records[index].answeredAt != 0;
    }

    /// @notice Returns the answer to a task. All values are zero when there is none.
    /// @param index the task's index
    /// @return price the median, in the aggregators' decimals
    /// @return answeredAt the block time of the answer, in unix seconds
    /// @return sources the number of sources with a signed price
    /// @return submitter the account that sent the answer
    function answers(uint32 index)
        external
        view
        returns (int256 price, uint64 answeredAt, uint32 sources, address submitter)
    {
        Record storage record = _records[index];
        return (_price(index), record.answeredAt, record.sources, record.submitter);
    }

    /// @notice Returns the price from the newest answered task of a feed. Reverts when there is none, or when that task
    /// is older than the feed's maximum age.
    /// @param feed the feed's name
    /// @return price the median, in the aggregators' decimals
    /// @return answeredAt the block time of the answer, in unix seconds
    /// @return taskIndex the index of the answered task
    function fetchLatestAggregatedPrice(bytes32 feed)
        external
        view
        returns (int256 price, uint64 answeredAt, uint32 taskIndex)
    {
        Feed storage entry = _feed(feed);
        if (entry.latestTaskPlusOne == 0) revert NoPrice(feed);
        taskIndex = uint32(entry.latestTaskPlusOne - 1);
        uint64 created = createdAt[taskIndex];
        if (block.timestamp > uint256(created) + entry.maxAge) revert StalePrice(created, entry.maxAge);
        return (_price(taskIndex), _records[taskIndex].answeredAt, taskIndex);
    }

    /// @notice Returns the digest that operators sign for a response. It covers the chain, this contract and the whole
    /// task. So a signature becomes invalid when a reorganisation of the chain gives the task's index to another task.
    /// @param response the price of one source
    function responseDigest(Response calldata response) public view returns (bytes32) {
        return keccak256(abi.encode(block.chainid, address(this), taskHashes[response.taskIndex], response));
    }

    function _isOperator(address account) internal view override returns (bool) {
        return registry.isRegistered(account);
    }

    function _certificateChecker() internal view override returns (ICertificateChecker) {
        return registry;
    }

    /// @dev `price` is above zero, and `sources` is at most `MAX_SOURCES`.
    function _storeAnswer(uint32 index, int256 price, uint32 sources) private {
        bool isLarge = uint256(price) > type(uint48).max;
        if (isLarge) _largePrices[index] = price;
        _records[index] = Record(isLarge ? 0 : uint48(uint256(price)), uint40(block.timestamp), uint8(sources), msg.sender);
    }

    function _price(uint32 index) private view returns (int256) {
        uint48 price = _records[index].price;
        return price == 0 ? _largePrices[index] : int256(uint256(price));
    }

    function _feed(bytes32 feed) private view returns (Feed storage entry) {
        entry = _feeds[feed];
        if (entry.minSources == 0) revert UnknownFeed(feed);
    }

    /// @dev Reverts unless the answer's signature is valid and its signers reach the task's threshold in every quorum.
    function _checkStake(Task calldata task, Answer calldata answer) private {
        (uint96[] memory signedStakes, uint96[] memory totalStakes) = _checkCertificate(
            responseDigest(answer.response), task.quorumNumbers, task.createdBlock, answer.proof
        );
        for (uint256 i = 0; i < signedStakes.length; i++) {
            if (uint256(signedStakes[i]) * 100 < uint256(totalStakes[i]) * task.thresholdPercentage) {
                revert ThresholdNotMet(
                    answer.response.source, uint8(task.quorumNumbers[i]), signedStakes[i], totalStakes[i]
                );
            }
        }
    }

    /// @dev Returns the middle one of the first `count` prices, or the lower of the two middle ones. Sorts in place.
    function _lowerMedian(int256[] memory prices, uint256 count) private pure returns (int256) {
        for (uint256 i = 1; i < count; i++) {
            int256 price = prices[i];
            uint256 slot = i;
            while (slot != 0 && prices[slot - 1] > price) {
                prices[slot] = prices[slot - 1];
                slot--;
            }
            prices[slot] = price;
        }
        return prices[(count - 1) / 2];
    }
}
