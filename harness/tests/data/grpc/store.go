// A gRPC store for plain.proto, whose first node holds the data, and a client that measures it.
//
//	store serve ADDRESS            $TOKEN, $TLS and $ID are optional
//	store load ADDRESS CLIENTS SECONDS
package main

import (
	"context"
	"fmt"
	"log"
	"math/rand"
	"net"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

var table sync.Map

// The default codec of Debian 12's gRPC predates these message types.
type codec struct{}

func (codec) Name() string                      { return "proto" }
func (codec) Marshal(value any) ([]byte, error) { return proto.Marshal(value.(proto.Message)) }
func (codec) Unmarshal(data []byte, value any) error {
	return proto.Unmarshal(data, value.(proto.Message))
}

func admit(call context.Context) error {
	sent, _ := metadata.FromIncomingContext(call)
	if token := os.Getenv("TOKEN"); token != "" && fmt.Sprint(sent["authorization"]) != "[Bearer "+token+"]" {
		return status.Error(codes.Unauthenticated, "wrong token")
	}
	if id := os.Getenv("ID"); id != "" && id != "1" {
		must(grpc.SetTrailer(call, metadata.Pairs("leader", "n1")))
		return status.Error(codes.FailedPrecondition, "not the leader")
	}
	return nil
}

func get(_ any, call context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
	var key wrapperspb.BytesValue
	must(decode(&key))
	if refusal := admit(call); refusal != nil {
		return nil, refusal
	}
	if value, found := table.Load(string(key.Value)); found {
		return wrapperspb.Int64(value.(int64)), nil
	}
	return nil, status.Errorf(codes.NotFound, "no key %q", key.Value)
}

func put(_ any, call context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
	var pair structpb.ListValue
	must(decode(&pair))
	if refusal := admit(call); refusal != nil {
		return nil, refusal
	}
	table.Store(pair.Values[0].GetStringValue(), int64(number(pair.Values[1].GetStringValue())))
	return &emptypb.Empty{}, nil
}

func serve(address string) {
	var options []grpc.ServerOption
	if dir := os.Getenv("TLS"); dir != "" {
		identity, err := credentials.NewServerTLSFromFile(dir+"/cert.pem", dir+"/key.pem")
		must(err)
		options = append(options, grpc.Creds(identity))
	}
	server := grpc.NewServer(options...)
	methods := []grpc.MethodDesc{{MethodName: "Get", Handler: get}, {MethodName: "Put", Handler: put}}
	server.RegisterService(&grpc.ServiceDesc{ServiceName: "Plain", HandlerType: (*any)(nil), Methods: methods}, 0)
	listener, err := net.Listen("tcp", address)
	must(err)
	must(server.Serve(listener))
}

// Sends half reads and half writes, each with a deadline, until the end.
func sendRequests(address string, end time.Time, count *atomic.Int64) {
	connection, err := grpc.Dial(address, grpc.WithInsecure())
	must(err)
	for value := 1; time.Now().Before(end); value++ {
		call, cancel := context.WithTimeout(context.Background(), time.Second)
		key := "k" + strconv.Itoa(rand.Intn(8))
		if value%2 == 0 {
			err = connection.Invoke(call, "/Plain/Get", wrapperspb.Bytes([]byte(key)), &wrapperspb.Int64Value{})
		} else {
			pair, _ := structpb.NewList([]any{key, strconv.Itoa(value)})
			err = connection.Invoke(call, "/Plain/Put", pair, &emptypb.Empty{})
		}
		cancel()
		if err == nil {
			count.Add(1)
		}
	}
}

func number(text string) int {
	parsed, err := strconv.Atoi(text)
	must(err)
	return parsed
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	encoding.RegisterCodec(codec{})
	if os.Args[1] == "serve" {
		serve(os.Args[2])
	}
	clients, seconds := number(os.Args[3]), number(os.Args[4])
	end := time.Now().Add(time.Duration(seconds) * time.Second)
	var count atomic.Int64
	for client := 0; client < clients; client++ {
		go sendRequests(os.Args[2], end, &count)
	}
	time.Sleep(time.Until(end))
	fmt.Println(count.Load() / int64(seconds))
}
