package dnsserver

import (
	"context"
	"errors"
	"net"
	"net/netip"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
)

// receiveBuffer is the requested size of the socket buffer. The kernel may grant less.
const receiveBuffer = 1 << 20

func listenUDP(ctx context.Context, address netip.AddrPort) (*net.UDPConn, error) {
	var config net.ListenConfig
	conn, err := config.ListenPacket(ctx, "udp", address.String())
	if err != nil {
		return nil, err
	}
	udp := conn.(*net.UDPConn)
	_ = udp.SetReadBuffer(receiveBuffer)
	if !address.Addr().IsUnspecified() {
		return udp, nil
	}
	// A host may have many addresses, and an answer must come from the one
	// that was asked. A socket has one of the families or both.
	err4 := ipv4.NewPacketConn(udp).SetControlMessage(ipv4.FlagDst, true)
	err6 := ipv6.NewPacketConn(udp).SetControlMessage(ipv6.FlagDst, true)
	if err4 != nil && err6 != nil {
		return nil, errors.Join(err4, err6, udp.Close())
	}
	return udp, nil
}

// serveUDP answers messages one at a time, so that a flood only fills the socket buffer.
func (s *Server) serveUDP(ctx context.Context) {
	in := make([]byte, maxQuery)
	out := make([]byte, 0, maxUDP)
	control := make([]byte, max(len(ipv4.NewControlMessage(ipv4.FlagDst)), len(ipv6.NewControlMessage(ipv6.FlagDst))))
	for {
		n, controls, _, from, err := s.udp.ReadMsgUDPAddrPort(in, control)
		if err != nil {
			if !s.retryAfter(ctx, err) {
				return
			}
			continue
		}
		var answer []byte
		s.opts.OnPanic.Do(func() { answer = s.reply(out, in[:n], true) })
		if answer == nil {
			continue
		}
		if _, _, err := s.udp.WriteMsgUDPAddrPort(answer, source(control[:controls]), from); err != nil {
			s.metrics.dropped(dropWrite)
		}
	}
}

// source returns the control message that sends a response from the address that was queried.
func source(control []byte) []byte {
	if len(control) == 0 {
		return nil
	}
	var six ipv6.ControlMessage
	if six.Parse(control) == nil && six.Dst != nil && six.Dst.To4() == nil {
		return (&ipv6.ControlMessage{Src: six.Dst}).Marshal()
	}
	var four ipv4.ControlMessage
	if four.Parse(control) == nil && four.Dst != nil {
		return (&ipv4.ControlMessage{Src: four.Dst}).Marshal()
	}
	if dst := six.Dst.To4(); dst != nil { // IPv4 on a dual-stack socket
		return (&ipv4.ControlMessage{Src: dst}).Marshal()
	}
	return nil
}
