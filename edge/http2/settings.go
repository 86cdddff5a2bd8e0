package http2

import (
	"encoding/binary"

	"golang.org/x/net/http2"
)

// settingsFrame handles the peer's settings: RFC 9113, section 6.5.
func (l *link) settingsFrame(h frameHeader, p []byte) *connError {
	if bad := l.spend(1 + len(p)/60); bad != nil {
		return bad
	}
	if h.flags.Has(http2.FlagSettingsAck) {
		for _, st := range l.streams {
			st.recvWindow -= l.earlyWindow // below 0 if it has been used: RFC 9113, section 6.9.2
		}
		l.earlyWindow = 0
		return nil
	}
	l.gotSettings = true
	for ; len(p) > 0; p = p[6:] {
		s := http2.Setting{ID: http2.SettingID(binary.BigEndian.Uint16(p)), Val: binary.BigEndian.Uint32(p[2:])}
		if bad := l.setting(s); bad != nil {
			return bad
		}
	}
	out := appendFrameHeader(l.output(), 0, http2.FrameSettings, http2.FlagSettingsAck, 0)
	return l.queueReply(out)
}

// setting applies one setting. mu is held.
func (l *link) setting(s http2.Setting) *connError {
	switch s.ID {
	case http2.SettingEnablePush:
		if s.Val > 1 || (s.Val == 1 && l.opts.client) {
			return errFrame
		}
	case http2.SettingHeaderTableSize:
		l.peer.shrunk = l.peer.shrunk || s.Val < l.peer.table
		l.peer.table = s.Val
	case http2.SettingMaxConcurrentStreams:
		l.peer.streams = s.Val
	case http2.SettingInitialWindowSize:
		if s.Val > maxWindow {
			return errFlowControl
		}
		more := int64(s.Val) - l.peer.window
		l.peer.window = int64(s.Val)
		for _, st := range l.streams {
			if st.sendWindow += more; st.sendWindow > maxWindow {
				return errFlowControl
			}
			wake(st.writable)
		}
	case http2.SettingMaxFrameSize:
		if s.Val < 16<<10 || s.Val > 1<<24-1 {
			return errFrame
		}
	case http2.SettingEnableConnectProtocol:
		if s.Val > 1 || (s.Val == 0 && l.peer.connect) {
			return errFrame
		}
		l.peer.connect = s.Val == 1
	default:
	}
	return nil
}

// The payloads of PINGs, by purpose.
var (
	pingHealth = [8]byte{'h', 'e', 'a', 'l', 't', 'h'}
	pingDrain  = [8]byte{'d', 'r', 'a', 'i', 'n'}
)

func (l *link) pingFrame(h frameHeader, p []byte) *connError {
	data := [8]byte(p)
	if !h.flags.Has(http2.FlagPingAck) {
		if bad := l.spend(1); bad != nil {
			return bad
		}
		return l.queueReply(appendPing(l.output(), http2.FlagPingAck, data))
	}
	switch {
	case data == pingHealth && l.pingSent != 0:
		l.pingSent = 0
	case data == pingDrain && l.drainUntil != 0:
		l.drainUntil = 1 // the next sweep sends the second GOAWAY
	}
	return l.spend(1)
}
