package avs

import (
	"encoding/hex"
	"encoding/json"
	"os"
	"testing"
)

func TestTheTaskDigestEqualsThatOfTheOtherSDKs(t *testing.T) {
	var vector struct {
		ChainID                                              uint64
		Index                                                uint32
		ServiceManager, Request, BlockHash, Response, Digest string
	}
	file, err := os.ReadFile("../../testdata/task-digest.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(file, &vector); err != nil {
		t.Fatal(err)
	}
	decode := func(text string) Raw {
		data, err := hex.DecodeString(text[2:])
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	task := Task[Raw]{
		Index:          vector.Index,
		Request:        decode(vector.Request),
		Service:        Service{ChainID: vector.ChainID, ServiceManager: Address(decode(vector.ServiceManager))},
		ReferenceBlock: BlockID{Hash: Hash(decode(vector.BlockHash))},
	}
	if got := TaskDigest(task, decode(vector.Response)); got.String() != vector.Digest {
		t.Errorf("got %v; want %v", got, vector.Digest)
	}
}

func TestAPluginMustNameItsDigest(t *testing.T) {
	if _, ok := any(Defaults[Raw, Raw]{}).(interface{ Digest(Task[Raw], Raw) Hash }); ok {
		t.Error("Defaults has a digest")
	}
}
