package http2

import (
	"encoding/binary"
	"errors"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// maxContinuations bounds the frames of one header section, in addition to the
// full frames that its maximum size needs.
const maxContinuations = 32

var (
	errFrame        = &connError{http2.ErrCodeProtocol, codec.ReasonFrame}
	errFrameSize    = &connError{http2.ErrCodeFrameSize, codec.ReasonFrameSize}
	errFlowControl  = &connError{http2.ErrCodeFlowControl, codec.ReasonFlowControl}
	errStreamClosed = &connError{http2.ErrCodeStreamClosed, codec.ReasonStreamClosed}
)

// readFrames handles frames until the connection ends, and returns the cause.
func (l *link) readFrames() error {
	for {
		for l.in != nil && l.in.W-l.in.R >= frameHeaderLen {
			h := parseFrameHeader(l.in.B[l.in.R:])
			if h.length > maxFrame {
				return errFrameSize
			}
			if l.in.W-l.in.R < frameHeaderLen+h.length {
				break
			}
			payload := l.in.B[l.in.R+frameHeaderLen : l.in.R+frameHeaderLen+h.length]
			l.in.R += frameHeaderLen + h.length
			if bad := l.frame(h, payload); bad != nil {
				return bad
			}
		}
		l.side.onBatchEnd()
		l.limitRead()
		if err := l.fill(); err != nil {
			return err
		}
	}
}

// limitRead bounds the time for the rest of a frame or a header section.
func (l *link) limitRead() {
	switch {
	case l.partial.active || !l.gotSettings:
		if l.readUntil.Load() == 0 {
			l.readUntil.Store(l.eng.After(l.opts.headTimeout))
		}
	case l.in != nil && l.in.R < l.in.W:
		// A frame of 16 KiB may take as long as a piece of a body.
		if l.readUntil.Load() == 0 {
			l.readUntil.Store(l.eng.After(l.opts.bodyTimeout))
		}
	default:
		l.readUntil.Store(0)
	}
}

// frame handles one frame.
func (l *link) frame(h frameHeader, p []byte) *connError {
	if l.readUntil.Load() != 0 && !l.partial.active {
		l.readUntil.Store(0)
	}
	if l.partial.active && (h.kind != http2.FrameContinuation || h.stream != l.partial.id) {
		return errFrame
	}
	if !l.gotSettings && (h.kind != http2.FrameSettings || h.flags.Has(http2.FlagSettingsAck)) {
		return &connError{http2.ErrCodeProtocol, codec.ReasonPreface}
	}
	if bad := h.check(); bad != nil {
		return bad
	}
	switch h.kind {
	case http2.FrameHeaders:
		return l.headersFrame(h, p)
	case http2.FrameContinuation:
		if !l.partial.active {
			return errFrame
		}
		return l.fragment(h, p)
	case http2.FrameGoAway:
		l.side.onGoAway(binary.BigEndian.Uint32(p)&maxStreamID, http2.ErrCode(binary.BigEndian.Uint32(p[4:])))
	default:
	}
	// The methods for all other frames need mu.
	l.mu.Lock()
	defer l.unlock()
	switch h.kind {
	case http2.FrameData:
		return l.dataFrame(h, p)
	case http2.FramePriority:
		return l.priorityFrame(h, p)
	case http2.FrameRSTStream:
		return l.resetFrame(h, p)
	case http2.FrameSettings:
		return l.settingsFrame(h, p)
	case http2.FramePing:
		return l.pingFrame(h, p)
	case http2.FrameWindowUpdate:
		return l.windowFrame(h, p)
	default: // GOAWAY and unknown frames
		return l.spend(1)
	}
}

// unpad removes the padding from a payload.
func unpad(h frameHeader, p []byte) ([]byte, *connError) {
	if !h.flags.Has(http2.FlagDataPadded) {
		return p, nil
	}
	if len(p) == 0 {
		return nil, errFrameSize
	}
	if int(p[0]) >= len(p) {
		return nil, errFrame
	}
	return p[1 : len(p)-int(p[0])], nil
}

// idle reports whether the stream has not been opened yet. mu is held.
func (l *link) idle(id uint32) bool {
	if l.opts.client == (id%2 == 1) {
		return id >= l.nextID
	}
	return id > l.peerMax
}

// rejectStream resets a stream, which need not be open any more, and counts the
// reason. mu is held.
func (l *link) rejectStream(id uint32, code http2.ErrCode, reason codec.Reason) *connError {
	l.opts.counts[reason].Add(1)
	if st := l.streams[id]; st != nil && st.reset != closedByPeer && (!st.ended || !st.peerEnded) {
		if st.reset == closedUnknown {
			l.control++
		}
		st.abort(code, reason)
		st.cancel(reason)
		return nil
	}
	if l.closed.find(id) == closedUnknown {
		l.closed.add(id, closedByUs)
	}
	return l.queueReply(appendReset(l.output(), id, code))
}

func (l *link) dataFrame(h frameHeader, p []byte) *connError {
	data, bad := unpad(h, p)
	if bad != nil {
		return bad
	}
	size, end := int64(len(p)), h.flags.Has(http2.FlagDataEndStream)
	if l.recvWindow -= size; l.recvWindow < 0 {
		return errFlowControl
	}
	if len(data) == 0 && !end {
		if bad = l.spend(1); bad != nil {
			return bad
		}
	}
	st := l.streams[h.stream]
	discard := func(code http2.ErrCode, reason codec.Reason) *connError {
		l.returnConnWindow(size)
		return l.rejectStream(h.stream, code, reason)
	}
	switch {
	case st == nil && l.idle(h.stream):
		return errFrame
	case st == nil && l.closed.find(h.stream) == closedByUs:
		l.returnConnWindow(size)
		return l.spend(0)
	case st == nil || st.peerEnded || st.reset == closedByPeer:
		return discard(http2.ErrCodeStreamClosed, codec.ReasonStreamClosed)
	case st.err != nil:
		l.returnConnWindow(size)
		return nil //nolint:nilerr // the stream has failed, not the connection
	case !st.gotHeaders:
		return discard(http2.ErrCodeProtocol, codec.ReasonFrame)
	}
	if st.recvWindow -= size; st.recvWindow < 0 && size > 0 {
		return discard(http2.ErrCodeFlowControl, codec.ReasonFlowControl)
	}
	if st.left >= 0 {
		if st.left -= int64(len(data)); st.left < 0 || (end && st.left > 0) {
			return discard(http2.ErrCodeProtocol, codec.ReasonContentLength)
		}
	}
	if l.overMemoryLimit() {
		return discard(http2.ErrCodeEnhanceYourCalm, codec.ReasonMemory)
	}
	st.store(data)
	st.returnWindow(size - int64(len(data)))
	if end {
		st.endReceived()
	}
	return nil
}

// overMemoryLimit reports whether memory is short and this client has more unpulled bytes
// than a new connection may have. (Envoy resets streams in the same way when memory is
// short.) mu is held.
func (l *link) overMemoryLimit() bool {
	waiting := l.connWindow() - l.recvWindow - l.credit
	return !l.opts.client && waiting > defaultWindow && l.eng.Buffered.Load() > 2*maxBuffered
}

// endReceived records that everything was received. mu is held.
func (st *stream) endReceived() {
	st.peerEnded = true
	if st.ended {
		st.uncount()
	}
	wake(st.readable)
}

func (l *link) headersFrame(h frameHeader, p []byte) *connError {
	p, bad := unpad(h, p)
	if bad != nil {
		return bad
	}
	l.block.reset()
	if h.flags.Has(http2.FlagHeadersPriority) {
		if len(p) < 5 {
			return errFrameSize
		}
		if binary.BigEndian.Uint32(p)&maxStreamID == h.stream {
			l.block.setMalformed(codec.ReasonFrame)
		}
		p = p[5:]
	}
	l.partial = partialHeader{active: true, end: h.flags.Has(http2.FlagHeadersEndStream), id: h.stream}
	return l.fragment(h, p)
}

// fragment handles a part of a header section.
func (l *link) fragment(h frameHeader, p []byte) *connError {
	o := &l.partial
	o.bytes += len(p)
	most := 2 * l.opts.headerBytes
	if o.frames++; o.frames > maxContinuations+most/maxFrame || o.bytes > most {
		return &connError{http2.ErrCodeEnhanceYourCalm, codec.ReasonHeaderFlood}
	}
	if _, err := l.dec.Write(p); err != nil {
		return badBlock(err)
	}
	if !h.flags.Has(http2.FlagHeadersEndHeaders) {
		return nil
	}
	if err := l.dec.Close(); err != nil {
		return badBlock(err)
	}
	o.active = false
	l.readUntil.Store(0)
	l.block.finish()
	return l.side.onHeaders(o.id, o.end)
}

func badBlock(err error) *connError {
	if errors.Is(err, hpack.ErrStringLength) {
		return &connError{http2.ErrCodeEnhanceYourCalm, codec.ReasonHeaderFlood}
	}
	return &connError{http2.ErrCodeCompression, codec.ReasonCompression}
}

func (l *link) priorityFrame(h frameHeader, p []byte) *connError {
	if bad := l.spend(1); bad != nil {
		return bad
	}
	switch {
	case len(p) != 5:
		return l.rejectStream(h.stream, http2.ErrCodeFrameSize, codec.ReasonFrameSize)
	case binary.BigEndian.Uint32(p)&maxStreamID == h.stream:
		return l.rejectStream(h.stream, http2.ErrCodeProtocol, codec.ReasonFrame)
	}
	return nil
}

func (l *link) resetFrame(h frameHeader, p []byte) *connError {
	code := http2.ErrCode(binary.BigEndian.Uint32(p))
	st := l.streams[h.stream]
	if st == nil {
		if l.idle(h.stream) {
			return errFrame
		}
		return l.spendLate(h.stream)
	}
	if st.reset == closedByPeer {
		return l.spend(1)
	}
	var bad *connError
	if !st.answered && !l.opts.client {
		bad = l.countReset()
	}
	if code == http2.ErrCodeNo && l.opts.client && st.peerEnded {
		// The answer is complete; the rest of the request is not wanted.
		st.resetByPeer()
		st.ended = true
		wake(st.writable)
		return nil
	}
	st.resetByPeer()
	st.fail(resetError{code})
	st.cancel(exchange.ErrClientGone)
	return bad
}

func (l *link) windowFrame(h frameHeader, p []byte) *connError {
	n := int64(binary.BigEndian.Uint32(p) & maxStreamID)
	if bad := l.spendUpdate(); bad != nil {
		return bad
	}
	if h.stream == 0 {
		if n == 0 {
			return errFrame
		}
		if l.sendWindow += n; l.sendWindow > maxWindow {
			return errFlowControl
		}
		l.windowOpened(n)
		l.wakeBlocked()
		return nil
	}
	st := l.streams[h.stream]
	switch {
	case st == nil && l.idle(h.stream):
		return errFrame
	case st == nil:
		return nil
	case n == 0:
		return l.rejectStream(h.stream, http2.ErrCodeProtocol, codec.ReasonFlowControl)
	}
	if st.sendWindow += n; st.sendWindow > maxWindow {
		return l.rejectStream(h.stream, http2.ErrCodeFlowControl, codec.ReasonFlowControl)
	}
	wake(st.writable)
	return nil
}
