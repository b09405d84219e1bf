package avs

import "encoding/binary"

// TaskDigest returns the digest that binds a response to its whole task. eigenshift task verify checks it without the
// plugin. It panics if the request or the response cannot be encoded. In Solidity, it is
//
//	keccak256(abi.encode(block.chainid, serviceManager, index, keccak256(request), blockHash, keccak256(response)))
//
// with the encoded request and response, and the hash of the reference block.
func TaskDigest[Req, Resp any](task Task[Req], response Resp) Hash {
	var chainID, serviceManager, index Hash
	binary.BigEndian.PutUint64(chainID[24:], task.Service.ChainID)
	copy(serviceManager[12:], task.Service.ServiceManager[:])
	binary.BigEndian.PutUint32(index[28:], task.Index)
	requestHash := HashOf(task.Request)
	responseHash := HashOf(response)
	return Keccak256(chainID[:], serviceManager[:], index[:], requestHash[:], task.ReferenceBlock.Hash[:], responseHash[:])
}

// HashOf returns the hash of an encoded request or response. It panics if the value cannot be encoded.
func HashOf[T any](value T) Hash {
	data, err := Encode(value)
	if err != nil {
		panic(err)
	}
	return Keccak256(data)
}
