// For tests: connections between browsers stay on this machine. Every way to another address than 127.0.0.1 or ::1 is dropped, whether
// this browser found it or the other one told it, and nobody names a server that helps to find ways.
(() => {
  const Peer = RTCPeerConnection;
  const isHere = (line) => /^(a=)?candidate:\S+ \d+ \S+ \d+ (127\.0\.0\.1|::1) /.test(line) && !/ typ (srflx|relay)/.test(line);
  const kept = (sdp) => sdp?.split("\r\n").filter((line) => !line.startsWith("a=candidate:") || isHere(line)).join("\r\n");

  class Here extends Peer {
    constructor(how = {}) {
      if (how.iceServers?.length) throw new Error("a test names no STUN or TURN server");
      super(how);
      window.peers = [...(window.peers ?? []), this];
    }
    addIceCandidate(one) {
      return !one?.candidate || isHere(one.candidate) ? super.addIceCandidate(one) : Promise.resolve();
    }
    setRemoteDescription(one) {
      return super.setRemoteDescription({ type: one.type, sdp: kept(one.sdp) });
    }
    set onicecandidate(heard) {
      super.onicecandidate = (event) => (!event.candidate?.candidate || isHere(event.candidate.candidate)) && heard(event);
    }
  }
  window.RTCPeerConnection = Here;
})();
