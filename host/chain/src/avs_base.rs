//! The events and functions of `contracts/avs/AvsBase.sol` that nodes use without the plugin.

alloy_sol_types::sol! {
    #![sol(all_derives)]

    struct Question {
        uint32 index;
        uint32 createdBlock;
        uint64 deadline;
        address consumer;
        uint32 callbackGas;
        bytes request;
    }

    event Asked(uint32 indexed index, Question question);
    event Answered(uint32 indexed index, bytes response);

    function answer(Question question, bytes response, bytes proof);
    function count() returns (uint32);
    function isAnswered(uint32 index) returns (bool);
    function responseWindow() returns (uint64);
    /// A contract that has this function counts as an `AvsBase`.
    function maxCallbackGas() returns (uint32);
}
