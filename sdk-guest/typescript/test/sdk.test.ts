// One bundle and one process for all of the SDK's tests.

import './abi.js';
import './combine.js';
import './events.js';
import './host.js';
import './onchain.js';
import './plugin.js';
import './state.js';
