package transport

// Moment is the former name of ReadInfo.
//
// Deprecated: use ReadInfo.
type Moment = ReadInfo
