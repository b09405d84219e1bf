// The operator's log. The host drops the lines over its limit per call.

import { emit } from 'eigenshift:avs/log@0.1.0';

export const trace = (message: string): void => emit('trace', message);
export const debug = (message: string): void => emit('debug', message);
export const info = (message: string): void => emit('info', message);
export const warn = (message: string): void => emit('warn', message);
export const error = (message: string): void => emit('error', message);
