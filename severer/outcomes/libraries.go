package outcomes

// settingKinds has a bit for each kind of setting in the first SETTINGS frame of one side of an HTTP/2 connection. The
// kinds show which library that side uses. bpf/frames.h sets the bits.
type settingKinds uint8

const (
	// hasSettings is set once the frame has been seen.
	hasSettings settingKinds = 1 << iota
	setsHeaderTableSize
	setsPush
	setsMaxStreams
	setsWindowSize
	setsMaxFrameSize
	setsMaxHeaderListSize
	setsTrueBinary
)

func (k settingKinds) hasAll(kinds settingKinds) bool { return k&kinds == kinds }

// isPythonH2 recognises the library of grpclib, HTTPX and Hypercorn, which sends every standard setting. It accepts no
// frame after a GOAWAY.
func (k settingKinds) isPythonH2() bool {
	return k.hasAll(setsHeaderTableSize | setsPush | setsMaxStreams | setsWindowSize | setsMaxFrameSize | setsMaxHeaderListSize)
}

// mayBeTomcat is for the application's side. Tomcat closes a connection as soon as its client sends a GOAWAY.
func (k settingKinds) mayBeTomcat() bool {
	return k&(setsMaxStreams|setsMaxFrameSize|setsMaxHeaderListSize) == setsMaxStreams
}

// mayBeNode is for a client. Node's http2 answers a GOAWAY with one of its own, even while it waits for answers. Proxies
// and most other libraries turn server push off, and set a limit besides their window.
func (k settingKinds) mayBeNode() bool {
	return !k.hasAll(setsPush) || k&^(hasSettings|setsPush|setsWindowSize) == 0
}

// mayBeGRPCLibrary is for a client. It recognises grpc-go and grpc-js, which leave server push alone, and gRPC's C core.
func (k settingKinds) mayBeGRPCLibrary() bool {
	return k&(hasSettings|setsPush) == hasSettings || k.hasAll(setsTrueBinary)
}

// doCallsSurviveGoAway reports whether the open calls of a connection finish after its client has got a GOAWAY. RFC 9113
// demands that, but not every library obeys. On the application's side, only those of gRPC are known to bear the answer
// of Node.
func doCallsSurviveGoAway(client, app settingKinds, speaksGRPC bool) bool {
	return !client.isPythonH2() && (!client.mayBeNode() || speaksGRPC && !app.mayBeTomcat() && !app.isPythonH2())
}
