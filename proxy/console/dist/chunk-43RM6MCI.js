import{d as a,f as o}from"./chunk-JTAJUZZD.js";import{b as i}from"./chunk-II6BDV4M.js";import{q as p}from"./chunk-GWFQS7SB.js";async function d(e,t,n){let{json:s,...c}=n,y=s===void 0?{}:{raw:o(s),headers:{"content-type":"application/json"}},r=await(await p(e,t,{...c,...y})).text();return r===""?void 0:a(r)}function m(e,t,n){return d(e,t,n)}function w(e,t,n=""){return`ferromq apply${n} -f - <<'EOF'
${i(o({[e]:[t]}))}
EOF`}export{d as a,m as b,w as c};
